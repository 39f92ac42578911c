// The compiler must accept this file, and so refuse each marked line. It never runs.
import { type Call, Client, type ClientOptions, type Event, type Origin, Result } from "../../../clients/js/dist/index.js";

interface Shop {
  topics: { "shop.sold": [item: string, price: number]; "shop.closed": []; [topic: `room.${string}`]: [text: string] };
  procedures: { "shop.price"(item: string): number; "shop.export"(): AsyncIterable<Uint8Array> };
}

const shop = new Client<Shop>({ urls: ["/ws"], realm: "shop" });
(await shop.call("shop.price", ["tea"])).toFixed();
for await (const piece of shop.stream("shop.export")) piece.byteLength;
shop.publish("shop.closed");
shop.publish("room.lobby", ["hello"], { eligibleAuthid: ["ann"] });
shop.subscribe("shop.sold", ({ args: [item, price] }) => item.repeat(price));
shop.register("shop.price", async ({ args: [item] }) => item.length);
shop.register("shop.export", async function* () {
  yield new Uint8Array(1);
});
// @ts-expect-error
shop.call("shop.prize", ["tea"]);
// @ts-expect-error
shop.call("shop.price");
// @ts-expect-error
shop.call("shop.price", [1]);
// @ts-expect-error
(await shop.call("shop.price", ["tea"])).length;
// @ts-expect-error
for await (const piece of shop.stream("shop.export")) piece.toFixed();
// @ts-expect-error
shop.publish("shop.sold", ["tea"]);
// @ts-expect-error
shop.subscribe("room.lobby", ({ args: [text] }) => text.toFixed());
// @ts-expect-error
shop.register("shop.price", () => "free");

// Without types, anything goes.
const client: Client = new Client({ urls: ["/ws"], realm: "shop" });
const uri: string = "any";
(await client.call(uri)).anything;
(await client.call<string>(uri, [1], { repeatable: true })).length;
const named: Promise<string[]> = client.call(uri, undefined, { kwargs: {} });
for await (const part of client.stream(uri)) part.anything;
client.publish(uri, [named]);
client.subscribe(uri, (event: Event) => event.args[5].anything);
client.register(uri, () => {});
client.register(uri, ({ args }) => new Result(args));
// @ts-expect-error
(await client.call<string>(uri)).toFixed();

// Applications name these types, wrap the methods, and test their handlers.
const handler = ({ args, signal }: Call) => signal.aborted || args[0];
handler({ procedure: uri, args: [1], kwargs: {} });
client.register(uri, handler);
// @ts-expect-error
client.register(uri, ({ signal }) => signal.absent);
const instance: InstanceType<typeof Client> = client;
const again: Client = instance;
instance.publish(uri, [(await instance.call(uri, [1])).anything]);
instance.subscribe(uri, ({ args }) => args[0].anything);
instance.register(uri, ({ args }) => args[0].anything);
const wrapped = <T,>(...args: unknown[]): Promise<T> => again.call<T>(uri, args);
const inferred = <T,>(): Promise<T> => client.call(uri);
const forwarded = (...all: Parameters<Client["publish"]>) => client.publish(...all);
const vague: (call: Call) => unknown = handler;
client.register(uri, vague);
const double: Pick<Client, "call" | "publish"> = { call: async (): Promise<any> => 1, publish: async () => 1 };
class Logged extends Client {
  override call<T = any>(procedure: string, args: any[] = []): Promise<T> {
    return super.call<T>(procedure, args);
  }
}

declare function captureException(exception: unknown, hint?: { level?: string }): string;
export const reporters: ClientOptions["onError"][] = [
  captureException,
  console.error,
  (error) => error,
  (error: unknown, label?: string) => [error, label],
  (error, origin) => [error, origin?.procedure],
  (error: unknown, origin?: Origin) => [error, origin],
  (...reported) => reported[1]?.realm,
];
reporters[0]?.(new Error(), { realm: "shop" });
