// The page of test_tracing.py. Each click on the button places an order.
import { trace } from "@opentelemetry/api";
import { WebTracerProvider } from "@opentelemetry/sdk-trace-web";
import { Client } from "@wampha/client";
import { tracing } from "@wampha/client/opentelemetry";

import { recorder } from "./traced_spans.mjs";

const urls = new URLSearchParams(location.search).getAll("url");
const spans = [];
new WebTracerProvider({ spanProcessors: [recorder((span) => spans.push(span))] }).register();
const client = new Client({ urls, realm: "realm1", hooks: [tracing({ templates: ["orders.place", "user.*.inbox"] })] });
const orders = [];

document.querySelector("button").onclick = () =>
  trace.getTracer("page").startActiveSpan("click", { attributes: { order: orders.length } }, (span) => {
    orders.push(client.call("orders.place", [orders.length]).finally(() => span.end()));
  });
Object.assign(window, { client, spans, orders });
