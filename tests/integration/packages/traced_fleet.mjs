// Print the spans of each step for test_tracing.py: `node traced_fleet.mjs URL TRACEPARENT`.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { Client } from "@wampha/client";
import { tracing } from "@wampha/client/opentelemetry";

import { recorder } from "./traced_spans.mjs";

const [url, traceparent] = process.argv.slice(2);
const spans = [];
new NodeTracerProvider({ spanProcessors: [recorder((span) => spans.push(span))] }).register();

function aroundRequest({ kind, uri }, proceed) {
  if (uri.startsWith("orders.")) trace.getActiveSpan().updateName(`${kind} ${uri}`);
  return proceed();
}

const templates = ["lamp.*.on", "user.ann.ring", "user.*", "device.*.reboot", "stall"];
const client = new Client({ urls: [url], realm: "realm1", authid: "ann", ticket: "secret", hooks: [tracing({ templates }), { aroundRequest }] });
const ignore = () => {};

async function take(count) {
  while (spans.length < count) await sleep(5);
  return spans.splice(0);
}

async function names() {
  client.register("lamp..on", ignore, { match: "wildcard" });
  client.subscribe("user.", ignore, { match: "prefix" });
  for (const name of ["bob", "eve"]) {
    await client.subscribe(`user.${name}.inbox`, ignore).ready();
    await client.publish(`user.${name}.inbox`);
    await client.call(`lamp.${name}.on`);
  }
  for (const procedure of ["device.hall.reboot", "device.a.b.reboot", "user.ann.ring", "stall.ann"]) {
    await client.register(procedure, ignore).ready();
    await client.call(procedure);
  }
  return take(18);
}

async function renamed() {
  await client.publish("orders.placed");
  return take(1);
}

async function own() {
  client.subscribe("outbox", ({ meta }) => client.publish("sent", [], { meta }));
  await client.subscribe("sent", ignore).ready();
  await client.publish("outbox", [], { meta: { _traceparent: traceparent } });
  return take(4);
}

async function left() {
  async function* tick() {
    for (;;) yield sleep(10, 1);
  }
  await client.register("tick", tick).ready();
  for await (const _ of client.stream("tick")) break;
  return take(2);
}

async function timeout() {
  await client.register("stall", ({ signal }) => sleep(60_000, null, { signal })).ready();
  await client.call("stall", [], { timeoutS: 1 }).catch(ignore);
  return take(2);
}

for (const wrong of ["lamp.*", ["lamp..on"], ["lamp*"], [""], [7]]) assert.throws(() => tracing({ templates: wrong }), /`templates`/);
assert.throws(() => tracing(templates), /Pass the templates/);

for (const asOption of [false, true]) {
  const recorded = [];
  const tracerProvider = new NodeTracerProvider({ spanProcessors: [recorder(({ kind, name }) => recorded.push([kind, name]))] });
  const hooks = tracing(asOption ? { tracerProvider } : tracerProvider);
  await hooks.aroundRequest({ kind: "publish", uri: "lamp.7", meta: { _traceparent: traceparent } }, ignore);
  await tracerProvider.forceFlush();
  assert.deepEqual(recorded, [["SpanKind.CLIENT", "publish"]]);
}

async function checkRetry() {
  const hooks = tracing(new NodeTracerProvider());
  const request = { kind: "call", uri: "flaky", meta: {} };
  const attempt = () => hooks.aroundRequest(request, async () => request.meta._traceparent);
  assert.notEqual(await attempt(), await attempt(), "Each attempt must send its own span.");
  for (const digit of ["1", "2"]) {
    const given = `00-${digit.repeat(32)}-${digit.repeat(16)}-01`;
    request.meta._traceparent = given;
    assert.deepEqual([await attempt(), await attempt()], [given, given], "The application's latest context must stay.");
  }
}

await checkRetry();

const steps = {};
for (const step of [names, renamed, own, left, timeout]) steps[step.name] = await step();
console.log(JSON.stringify(steps));
await client.close();
