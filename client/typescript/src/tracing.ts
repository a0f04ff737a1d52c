// Carries OpenTelemetry's context in the W3C headers, in the same way as the Rust client.
import * as check from './check';

interface Message {
  id: string | undefined;
  position: bigint;
  attempt: number;
  headers: Readonly<Record<string, string | Uint8Array>>;
}

interface SpanContext {
  traceId: string;
  spanId: string;
  traceFlags: number;
  isRemote?: boolean;
  traceState?: { serialize(): string };
}

interface Span {
  setStatus(status: { code: number; message?: string }): unknown;
  end(): void;
}

/** The part of `@opentelemetry/api` that the client uses. */
interface Api {
  ROOT_CONTEXT: unknown;
  SpanKind: { CONSUMER: number };
  SpanStatusCode: { ERROR: number };
  createTraceState(header: string): SpanContext['traceState'];
  context: { active(): unknown; with<R>(context: unknown, run: () => R): R };
  trace: {
    getTracer(name: string): { startSpan(name: string, options: object, context: unknown): Span };
    getSpanContext(context: unknown): SpanContext | undefined;
    setSpanContext(context: unknown, span: SpanContext): unknown;
    setSpan(context: unknown, span: Span): unknown;
    isSpanContextValid(span: SpanContext): boolean;
  };
}

const TRACEPARENT = /^(?!ff)([\da-f]{2})-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})(-.*)?$/;
const STATE_BYTES_MAX = 512;

export const checkApi: check.Check<void> = (value, name) => {
  const api = value as Partial<Api> | null;
  if (!api?.trace || !api.context || !api.createTraceState) {
    check.expected(name, 'the module @opentelemetry/api, version 1.1 or later');
  }
};

function isPassedOn(state: string | undefined): state is string {
  return !!state && Buffer.byteLength(state) <= STATE_BYTES_MAX;
}

function attributesOf(message: Message): object {
  return {
    'messaging.message.id': message.id,
    'messaging.quorate.position': String(message.position),
    'messaging.quorate.attempt': message.attempt,
  };
}

export class Tracing {
  readonly #api: Api;

  constructor(api: object) {
    this.#api = api as Api;
  }

  /** The headers to add to a message, unless it has a context of its own. */
  headers(own: readonly [name: string, value: unknown][]): [string, string][] {
    const { trace, context } = this.#api;
    const span = trace.getSpanContext(context.active());
    if (!span || !trace.isSpanContextValid(span)) return [];
    if (own.some(([name]) => name.toLowerCase() === 'traceparent')) return [];
    const flags = span.traceFlags.toString(16).padStart(2, '0');
    const parent: [string, string] = ['traceparent', `00-${span.traceId}-${span.spanId}-${flags}`];
    const state = span.traceState?.serialize();
    return isPassedOn(state) ? [parent, ['tracestate', state]] : [parent];
  }

  /**
   * Runs `handle`, which returns the reason of a failure, in a consumer span. A batch has no single parent, so
   * its span starts a trace and links to those of its messages.
   */
  async consume(
    queue: string,
    subscription: string,
    input: Message | Message[],
    handle: () => Promise<string | undefined>,
  ): Promise<void> {
    const { trace, context, ROOT_CONTEXT, SpanKind, SpanStatusCode } = this.#api;
    const attributes = {
      'messaging.system': 'quorate',
      'messaging.operation.name': 'process',
      'messaging.operation.type': 'process',
      'messaging.destination.name': queue,
      'messaging.destination.subscription.name': subscription,
      ...(Array.isArray(input) ? { 'messaging.batch.message_count': input.length } : attributesOf(input)),
    };
    const parent = Array.isArray(input) ? ROOT_CONTEXT : this.#contextOf(input);
    const links = Array.isArray(input) ? input.flatMap((message) => this.#linkTo(message)) : [];
    const span = trace
      .getTracer('@quorate/client')
      .startSpan(`process ${queue}`, { kind: SpanKind.CONSUMER, attributes, links }, parent);
    try {
      const reason = await context.with(trace.setSpan(parent, span), handle);
      if (reason !== undefined) span.setStatus({ code: SpanStatusCode.ERROR, message: reason });
    } finally {
      span.end();
    }
  }

  #linkTo(message: Message): object[] {
    const context = this.#api.trace.getSpanContext(this.#contextOf(message));
    return context ? [{ context, attributes: attributesOf(message) }] : [];
  }

  /** Starts from the root, so that a job never joins the trace that happened to start its worker. */
  #contextOf(message: Message): unknown {
    const { trace, ROOT_CONTEXT } = this.#api;
    const headers = Object.entries(message.headers);
    const header = (wanted: string) =>
      headers.find(([name]) => name.toLowerCase() === wanted)?.[1].toString();
    const [, version, traceId = '', spanId = '', flags = '', more] =
      TRACEPARENT.exec(header('traceparent')?.trim() ?? '') ?? [];
    const span: SpanContext = { traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true };
    if ((version === '00' && more) || !trace.isSpanContextValid(span)) return ROOT_CONTEXT;
    const state = header('tracestate');
    if (isPassedOn(state)) span.traceState = this.#api.createTraceState(state);
    return trace.setSpanContext(ROOT_CONTEXT, span);
  }
}
