// kraftfahrstrasse as its README shows it: it does not reconnect, so the program does, a second later.
"use strict";

async function kraftfahrstrasseProgram(library, { serializer, url, name, ticket }, { tell, nap, onAgain }) {
  const { AnonymousAuthProvider, Connection, JSONSerializer, NodeMSGPackSerializer } = library;
  const { NodeWebSocketTransport, TicketAuthProvider } = library;
  const connection = new Connection({
    endpoint: url,
    realm: "realm1",
    serializer: serializer === "json" ? new JSONSerializer() : new NodeMSGPackSerializer(),
    transport: NodeWebSocketTransport,
    logFunction: () => {},
    authProvider: ticket ? new TicketAuthProvider(name, async () => ({ signature: ticket })) : new AnonymousAuthProvider(),
  });

  async function joined() {
    await connection.Register(`com.example.double.${name}`, async ([number]) => ({ args: [2 * number], kwargs: {} }));
    await connection.Subscribe("com.example.tick", (args) => {
      const [result] = connection.Call(`com.example.double.${name}`, args);
      result.then(({ args: [twice] }) => tell("answered", twice / 2), console.warn);
    });
    await connection.Subscribe("com.example.film", ([number]) => {
      nap();
      tell("read", number);
    });
    tell("joined");
  }

  onAgain(() => connection.Close());
  for (;;) {
    try {
      await connection.Open();
      const closed = connection.OnClose();
      await joined();
      await closed;
    } catch (error) {
      console.log("lost or not joined:", error);
    }
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

module.exports = kraftfahrstrasseProgram;
