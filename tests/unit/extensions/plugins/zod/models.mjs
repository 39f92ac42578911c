// Writes models.json: zod's default schema for each model, and zod's own verdict on each sample.
// Run it in a copy of this directory: npm install zod@4.6.7 && node models.mjs > models.json
import * as z from "zod";

const Address = z.object({ city: z.string().min(1), zip: z.string().regex(/^\d{5}$/) }).meta({ id: "Address" });
const Comment = z.object({ text: z.string(), get replies() { return z.array(Comment); } });

// name -> [model, a valid value, changes to that value...]
const models = {
  User: [z.object({ id: z.uuid(), email: z.email(), name: z.string().max(3) }),
    { id: "9b2f6c1e-3d4a-4f5b-8c7d-0e1f2a3b4c5d", email: "ann@example.com", name: "Zoë" },
    { id: "9b2f" }, { email: "ann@example" }, { name: "Zoës" }, { name: undefined }],
  Order: [z.object({ lines: z.array(z.object({ price: z.number().positive().multipleOf(0.01), count: z.int().min(1) })).min(1) }),
    { lines: [{ price: 19.99, count: 2 }] },
    { lines: [] }, { lines: [{ price: 19.995, count: 2 }] }, { lines: [{ price: 1, count: 1.5 }] }],
  Shipment: [z.object({ from: Address, to: Address.describe("the customer").nullable() }),
    { from: { city: "Ulm", zip: "89073" }, to: null }, { to: { city: "Ulm", zip: "8907" } }, { from: null }],
  Meeting: [z.object({ at: z.iso.datetime({ offset: true }), day: z.iso.date(), lasts: z.iso.duration() }),
    { at: "2024-02-29T09:30:00.5+01:00", day: "2024-02-29", lasts: "PT1H30M" },
    { at: "2024-02-29T09:30:00" }, { day: "2023-02-29" }, { lasts: "P" }, { lasts: "P2W" }],
  Track: [z.object({ point: z.tuple([z.number(), z.number()]), row: z.tuple([z.string()], z.int()).readonly() }),
    { point: [48.4, 10], row: ["a", 1, 2] }, { point: [1] }, { point: [1, 2, 3] }, { row: ["a", "b"] }, { row: ["a"] }],
  Command: [z.discriminatedUnion("kind", [z.object({ kind: z.literal("dim"), to: z.int() }), z.object({ kind: z.literal("say"), to: z.string() })]),
    { kind: "dim", to: 3 }, { kind: "say" }, { kind: "say", to: "ann" }, { kind: "off" }],
  Comment: [Comment, { text: "a", replies: [{ text: "b", replies: [] }] }, { replies: [{ text: 1, replies: [] }] }, { replies: [{}] }],
  Scores: [z.object({ points: z.record(z.string().min(2), z.int()).meta({ id: "Points" }), ready: z.record(z.enum(["red", "blue"]), z.boolean()) }),
    { points: { ann: 1, 42: 2 }, ready: { red: true, blue: false } },
    { points: { a: 1 } }, { points: { ann: "1" } }, { ready: { red: true } }, { ready: { red: true, blue: true, green: true } }],
  Preferences: [z.strictObject({ theme: z.enum(["dark", "light"]), volume: z.number().min(0).max(1) }).partial(),
    {}, { theme: "dark" }, { theme: "blue" }, { volume: 2 }, { other: 1 }],
  Server: [z.object({ host: z.hostname(), address: z.union([z.ipv4(), z.ipv6()]), page: z.url() }),
    { host: "a.example", address: "192.0.2.1", page: "https://a.example/b?c" },
    { host: "a b" }, { address: "2001:db8::1" }, { address: "192.0.2.256" }, { page: "a.example" }],
  Upload: [z.object({ data: z.base64(), name: z.string().startsWith("img_").endsWith(".png"), note: z.unknown() }),
    { data: "aGk=", name: "img_1.png", note: [1] }, { data: "a" }, { name: "img_1.gif" }, { name: "1.png" }],
  Reading: [z.looseObject({ celsius: z.number().multipleOf(0.1), battery: z.number().multipleOf(5).nullish() }).meta({ id: "Reading" }),
    { celsius: 21.5, other: 1 }, { celsius: 21.55 }, { battery: 10.5 }, { battery: 15 }, { battery: null }],
};

const lines = Object.entries(models).map(([name, [model, valid, ...changes]]) => {
  const samples = [{}, ...changes].map((change) => ({ ...valid, ...change })).map((value) => [value, model.safeParse(value).success]);
  const outer = z.toJSONSchema(z.object({ args: z.tuple([]), kwargs: model }));
  return `"${name}": ${JSON.stringify({ bare: z.toJSONSchema(model), outer, samples })}`;
});
console.log(`{\n${lines.join(",\n")}\n}`);
