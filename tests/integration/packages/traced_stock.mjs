// The Node.js service of test_tracing.py. It publishes a job and a command for each order, and prints its spans.
import { setTimeout as sleep } from "node:timers/promises";

import { propagation, trace } from "@opentelemetry/api";
import { NodeTracerProvider } from "@opentelemetry/sdk-trace-node";
import { Client, WampError } from "@wampha/client";
import { tracing } from "@wampha/client/opentelemetry";

import { recorder } from "./traced_spans.mjs";

new NodeTracerProvider({ spanProcessors: [recorder((span) => console.log(JSON.stringify(span)))] }).register();
const urls = process.env.WAMPHA_URLS.split(",");
const templates = ["stock.reserve", "jobs.ship", "device.lift.command"];
const create = () => new Client({ urls, realm: "realm1", hooks: [tracing({ templates })] });
const client = trace.getTracer("stock").startActiveSpan("start", create); // no request may join this trace

client.register("stock.reserve", async ({ args: [order] }) => {
  if (order === undefined) throw new WampError("stock.error.no_order");
  trace.getActiveSpan().setAttribute("order", order);
  await sleep(order % 7); // so that the requests overtake each other
  await Promise.all([client.publish("jobs.ship", [order]), client.request("device.lift.command", [{ order }])]);
  return propagation.getActiveBaggage()?.getEntry("tenant")?.value ?? order;
});
client.register("ship", ({ args: [, order] }) => trace.getActiveSpan().setAttribute("order", order));
await client.serve();
