// OpenTelemetry's spans for a client: `new Client({ ..., hooks: [tracing()] })`. This needs the package @opentelemetry/api.
import { context, createContextKey, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import type { Attributes, Context, Span, SpanContext, TracerProvider } from "@opentelemetry/api";

import { SERVER_URL } from "./hooks.js";
import type { Event, Hooks, IncomingCall, Kwargs, Outgoing } from "./types.js";

const FIELD = /^[ -~]{0,8192}$/; // the value of an HTTP header, within W3C's limit for baggage
const LATER = "wampha.job.later";
const TEMPLATE = /^(\*|[^.*\s]+)(\.(\*|[^.*\s]+))*$/;
const RECEIVED = createContextKey("wampha.received"); // the `_traceparent` of the handler's own message

/** A span's description, by OpenTelemetry's conventions for RPC and messaging. */
interface Operation {
  readonly name: string;
  readonly kind: SpanKind;
  readonly attributes: Attributes;
  readonly linked?: SpanContext;
  readonly signal?: AbortSignal; // of the call that a handler answers
}

/** Returns the text that stands for a URI in a span's name, or "" for none. */
type NameOf = (uri: string) => string;

/** The options of `tracing`. */
export interface TracingOptions {
  /** A span's name has the first of these that matches its URI, such as `lamp.*.on`, or else no URI. */
  templates?: readonly string[];
  /** Default: the global one. */
  tracerProvider?: TracerProvider;
}

/** Return hooks that give each request and handler a span, and pass its context on as metadata. */
export function tracing(options: TracingOptions | TracerProvider = {}): Hooks {
  if (Array.isArray(options)) throw new TypeError("Pass the templates as `tracing({ templates })`.");
  if ("getTracer" in options) return tracing({ tracerProvider: options });
  const { templates = [], tracerProvider = trace.getTracerProvider() } = options;
  const nameOf = namesFrom(templates);
  const tracer = tracerProvider.getTracer("@wampha/client");
  const injected = new WeakMap<Outgoing, unknown>(); // the last attempt's `_traceparent`, which is still in `meta` if an outer hook retries

  async function inSpan(operation: Operation, subject: any, parent: Context, action: (active: Context) => Promise<unknown>) {
    const { name, kind, linked } = operation;
    const attributes = { ...operation.attributes, ...server(subject[SERVER_URL]) };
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
      const own = request.meta._traceparent === injected.get(request) ? undefined : ownSpan(request.meta);
      const operation = { ...sending(request, nameOf), linked: own };
      if (own) operation.kind = SpanKind.CLIENT; // by the conventions, the span in the message is its only producer
      return inSpan(operation, request, context.active(), (active) => {
        const fields: Record<string, string> = {};
        propagation.inject(own ? trace.setSpanContext(active, own) : active, fields);
        for (const [name, value] of Object.entries(fields)) if (isField(value)) request.meta[`_${name}`] = value;
        if (!own) injected.set(request, request.meta._traceparent);
        return proceed();
      });
    },
    aroundHandler(message, proceed) {
      const operation = handling(message, nameOf);
      const parent = contextIn(message.meta).setValue(RECEIVED, message.meta._traceparent);
      const linked = operation.kind === SpanKind.CONSUMER ? trace.getSpanContext(parent) : undefined;
      return inSpan({ ...operation, linked }, message, parent, proceed);
    },
  };
}

function namesFrom(templates: readonly string[]): NameOf {
  if (!Array.isArray(templates)) throw new TypeError('`templates` must be an array, such as ["lamp.*.on"].');
  const known = templates.map((template) => ({ template, pattern: patternOf(template) }));
  return (uri) => known.find(({ pattern }) => pattern.test(uri))?.template ?? "";
}

function patternOf(template: string): RegExp {
  if (typeof template !== "string" || !TEMPLATE.test(template)) {
    throw new TypeError(`\`templates\` has "${template}". Use a URI with * for whole components, such as "lamp.*.on".`);
  }
  const escaped = template.replace(/[^\w*]/g, "\\$&");
  const rest = template.endsWith("*") ? ".*" : "";
  return new RegExp(`^${escaped.replaceAll("*", "[^.]*")}${rest}$`);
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

function server(url = ""): Attributes {
  if (!/^wss?:\/\//.test(url)) return {}; // a lazy client that was closed before its start may have a relative URL
  const { protocol, hostname, port } = new URL(url);
  const defaultPort = protocol === "wss:" ? 443 : 80;
  return { "server.address": hostname.replace(/[[\]]/g, ""), "server.port": Number(port) || defaultPort };
}

function sending({ kind, uri }: Outgoing, nameOf: NameOf): Operation {
  return kind === "call" ? rpc(uri, SpanKind.CLIENT, nameOf) : messaging(kind, uri, SpanKind.PRODUCER, nameOf);
}

function handling(message: IncomingCall | Event, nameOf: NameOf): Operation {
  if ("topic" in message) return messaging("process", message.topic, SpanKind.CONSUMER, nameOf);
  if (!message.isJob) return { ...rpc(message.procedure, SpanKind.SERVER, nameOf), signal: message.signal };
  const operation = messaging("process", message.args[0].topic, SpanKind.CONSUMER, nameOf);
  operation.attributes["messaging.message.id"] = `${message.args[0].id}`;
  return operation;
}

function rpc(procedure: string, kind: SpanKind, nameOf: NameOf): Operation {
  const template = nameOf(procedure);
  const attributes: Attributes = { "rpc.system.name": "wamp", "rpc.method": template || "_OTHER" };
  if (template !== procedure) attributes["rpc.method_original"] = procedure;
  return { name: template || "wamp", kind, attributes };
}

function messaging(name: string, topic: string, kind: SpanKind, nameOf: NameOf): Operation {
  const template = nameOf(topic);
  const attributes: Attributes = {
    "messaging.system": "wamp",
    "messaging.operation.name": name,
    "messaging.operation.type": kind === SpanKind.PRODUCER ? "send" : "process",
    "messaging.destination.name": topic,
  };
  if (!template) return { name, kind, attributes };
  if (template !== topic) attributes["messaging.destination.template"] = template;
  return { name: `${name} ${template}`, kind, attributes };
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
