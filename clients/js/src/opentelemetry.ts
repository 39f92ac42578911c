// OpenTelemetry's spans for a client: `new Client({ ..., hooks: [tracing()] })`. This needs the package @opentelemetry/api.
import { context, createContextKey, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import type { Attributes, Context, Span, SpanContext, TracerProvider } from "@opentelemetry/api";

import { PLACE, type Place } from "./hooks.js";
import type { Event, Hooks, IncomingCall, Kwargs, Outgoing } from "./types.js";

const FIELD = /^[ -~]{0,8192}$/; // the value of an HTTP header, within W3C's limit for baggage
const LATER = "wampha.job.later";
const ID = /^(?!v\d+$).*[\d@:%]/; // a URI component that probably names a user or a device
const RECEIVED = createContextKey("wampha.received"); // the `_traceparent` of the handler's own message

/** A span's description, by OpenTelemetry's conventions for RPC and messaging. */
interface Operation {
  readonly name: string;
  readonly kind: SpanKind;
  readonly attributes: Attributes;
  readonly linked?: SpanContext;
  readonly signal?: AbortSignal; // of the call that a handler answers
}

/** Return hooks that give each request and handler a span, and pass its context on as metadata. */
export function tracing(tracerProvider: TracerProvider = trace.getTracerProvider()): Hooks {
  const tracer = tracerProvider.getTracer("@wampha/client");

  async function inSpan(operation: Operation, place: Place, parent: Context, action: (active: Context) => Promise<unknown>) {
    const { name, kind, linked } = operation;
    const attributes = { ...operation.attributes, ...server(place) };
    const span = tracer.startSpan(name, { kind, attributes, links: linked ? [{ context: linked }] : [] }, parent);
    const active = trace.setSpan(parent, span);
    try {
      return await context.with(active, () => action(active));
    } catch (error) {
      record(error, span, operation);
      throw error;
    } finally {
      span.end();
    }
  }

  return {
    aroundRequest(request, proceed) {
      const own = ownSpan(request.meta);
      // The conventions call only the span that a message names its producer.
      const operation = own ? { ...sending(request), kind: SpanKind.CLIENT, linked: own } : sending(request);
      return inSpan(operation, placeOf(request), context.active(), (active) => {
        const fields: Record<string, string> = {};
        propagation.inject(own ? trace.setSpanContext(active, own) : active, fields);
        for (const [name, value] of Object.entries(fields)) if (isField(value)) request.meta[`_${name}`] = value;
        return proceed();
      });
    },
    aroundHandler(message, proceed) {
      const place = placeOf(message);
      const operation = handling(message, place);
      const parent = contextIn(message.meta).setValue(RECEIVED, message.meta._traceparent);
      const linked = operation.kind === SpanKind.CONSUMER ? trace.getSpanContext(parent) : undefined;
      return inSpan({ ...operation, linked }, place, parent, proceed);
    },
  };
}

function placeOf(subject: any): Place {
  return subject[PLACE] ?? {};
}

/** Return the span that the sender has put into `meta`. A handler that only passes its `meta` on has none. */
function ownSpan(meta: Kwargs): SpanContext | undefined {
  if (!meta._traceparent || meta._traceparent === context.active().getValue(RECEIVED)) return undefined;
  return trace.getSpanContext(contextIn(meta));
}

/** Return the sender's context. Start from an empty one, because the client may have started inside a span. */
function contextIn(meta: Kwargs): Context {
  const fields = Object.entries(meta).filter(([, value]) => isField(value));
  return propagation.extract(ROOT_CONTEXT, Object.fromEntries(fields.map(([name, value]) => [name.slice(1), value])));
}

function isField(value: unknown): boolean {
  return typeof value === "string" && FIELD.test(value);
}

function server({ url = "" }: Place): Attributes {
  if (!/^wss?:\/\//.test(url)) return {}; // a lazy client that was closed before its start may have a relative URL
  const { protocol, hostname, port } = new URL(url);
  const defaultPort = protocol === "wss:" ? 443 : 80;
  return { "server.address": hostname.replace(/[[\]]/g, ""), "server.port": Number(port) || defaultPort };
}

/** Keep the URI out of the name, because a sender cannot know which part names a user or a device. */
function sending({ kind, uri }: Outgoing): Operation {
  return kind === "call" ? rpc(uri, SpanKind.CLIENT) : messaging(kind, uri, SpanKind.PRODUCER);
}

function handling(message: IncomingCall | Event, place: Place): Operation {
  if ("topic" in message) {
    const isExact = place.pattern === message.topic; // pages subscribe to the topics of single users and rooms
    return messaging("process", message.topic, SpanKind.CONSUMER, isExact ? "" : templateOf(place));
  }
  if (!message.isJob) return { ...rpc(message.procedure, SpanKind.SERVER, templateOf(place)), signal: message.signal };
  const operation = messaging("process", message.args[0].topic, SpanKind.CONSUMER);
  operation.attributes["messaging.message.id"] = `${message.args[0].id}`;
  return { ...operation, name: `process ${templateOf(place)}`.trimEnd() };
}

/** Return the handler's URI with `*` for each id, and for the open components of a pattern. */
function templateOf({ pattern, authid }: Place): string {
  if (!pattern) return "";
  const masked = (component: string, index: number) => {
    const isOwnName = index > 0 && component === authid; // a service's URIs often start with its name
    return !component || isOwnName || ID.test(component) ? "*" : component;
  };
  return pattern.split(".").map(masked).join(".");
}

function rpc(procedure: string, kind: SpanKind, template = ""): Operation {
  const attributes: Attributes = { "rpc.system.name": "wamp", "rpc.method": template || "_OTHER" };
  if (template !== procedure) attributes["rpc.method_original"] = procedure;
  return { name: template || "wamp", kind, attributes };
}

function messaging(name: string, topic: string, kind: SpanKind, template = ""): Operation {
  const attributes = {
    "messaging.system": "wamp",
    "messaging.operation.name": name,
    "messaging.operation.type": kind === SpanKind.PRODUCER ? "send" : "process",
    "messaging.destination.name": topic,
  };
  if (!template) return { name, kind, attributes };
  return { name: `${name} ${template}`, kind, attributes: { ...attributes, "messaging.destination.template": template } };
}

function record(error: any, span: Span, { attributes, signal }: Operation): void {
  const uri = error?.name === "WampError" ? error.uri : undefined; // Node.js and pages have different copies of the class
  const hasLeftStream = uri === "wamp.error.canceled" && error.kwargs?.outcome === "left";
  const hasStoppedWithCall = signal?.aborted && (error === signal.reason || error?.name === "AbortError");
  if (uri === LATER || hasLeftStream || hasStoppedWithCall) return;
  span.setStatus({ code: SpanStatusCode.ERROR, message: error?.message });
  span.setAttribute("error.type", uri ?? error?.name ?? "_OTHER");
  if (uri && attributes["rpc.method"]) span.setAttribute("rpc.status_code", uri);
}
