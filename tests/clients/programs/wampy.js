// wampy.js as its README shows it, in Node.js and in browsers: it reconnects, resubscribes and re-registers itself.
"use strict";

async function wampyProgram({ Wampy, serializers, ws }, { serializer, url, name, ticket }, { tell, nap, onAgain }) {
  const client = new Wampy(url, {
    realm: "realm1",
    serializer: new serializers[serializer](),
    ...(ws ? { ws } : {}), // which Node.js needs
    ...(ticket ? { authmethods: ["ticket"], authid: name, onChallenge: () => ticket } : {}),
  });

  async function start() {
    await client.connect();
    await client.register(`com.example.double.${name}`, ({ argsList: [number] }) => ({ argsList: [2 * number] }));
    await client.subscribe("com.example.tick", ({ argsList }) => {
      const result = client.call(`com.example.double.${name}`, { argsList });
      result.then(({ argsList: [twice] }) => tell("answered", twice / 2), console.warn);
    });
    await client.subscribe("com.example.film", ({ argsList: [number] }) => {
      nap();
      tell("read", number);
    });
    tell("joined");
  }

  onAgain(async () => {
    await client.disconnect();
    await start();
  });
  await start();
}

if (typeof module === "object") module.exports = wampyProgram;
