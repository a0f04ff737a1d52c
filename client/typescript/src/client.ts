import { admin } from './admin';
import * as check from './check';
import { checkCodec, type Codec, json } from './codec';
import { Connection, Engine } from './engine';
import { Kv } from './kv';
import { Queue } from './queue';
import { Schedules } from './schedules';
import { SharedProducers } from './shared-producers';
import { checkApi, Tracing } from './tracing';
import { Transaction } from './transaction';
import { abortable, type CallOptions } from './waiting';
import type { Run } from './workflow/run';
import { Workflow, type WorkflowOptions } from './workflow/workflow';

export interface ClientOptions {
  /**
   * URLs of nodes, as an array or separated by commas. Default: `QUORATE_ENDPOINT`, or a local `quorate dev`.
   * The environment supplies credentials and certificates only if this is not set.
   */
  endpoints?: string | readonly string[];
  /** Default: `QUORATE_NAMESPACE` unless `endpoints` is set, or `default`. */
  namespace?: string;
  /** Milliseconds that a call may take, including retries and the search for a leader. */
  timeout?: number;
  token?: string;
  /** The path of a token, which is read again when it changes. */
  tokenFile?: string;
  user?: string;
  password?: string;
  /** The path of a PEM file, as are `clientCert` and `clientKey`. */
  caCert?: string;
  clientCert?: string;
  clientKey?: string;
  /** Gets the problems that no call reports, such as a handler's exception. Default: `console.warn`. */
  onWarning?: (message: string, error?: unknown) => void;
  /** The module `@opentelemetry/api`. Messages then carry the active trace, and handlers run in a span. */
  openTelemetry?: object;
}

const { string } = check;
const clientOptions = check.shape<ClientOptions>({
  endpoints: (value, name) =>
    check.strings(typeof value === 'string' ? value.split(',').map((one) => one.trim()) : value, name),
  namespace: string,
  timeout: check.millis,
  token: string,
  tokenFile: string,
  user: string,
  password: string,
  caCert: string,
  clientCert: string,
  clientKey: string,
  onWarning: check.callback,
  openTelemetry: checkApi,
});

const workflowOptions = check.shape<WorkflowOptions<unknown>>({ validate: check.callback });

function warnOnConsole(message: string, error?: unknown): void {
  if (error === undefined) console.warn('quorate:', message);
  else console.warn('quorate: %s\n%O', message, error);
}

/** Stands in for the options of a client that shares another's connection. */
class View {
  constructor(
    readonly producers: SharedProducers,
    readonly started?: (transaction: Transaction) => void,
  ) {}
}

/** A connection to a cluster. It connects on first use and follows the leader. Share one per process. */
export class Client implements AsyncDisposable {
  readonly kv: Kv;
  readonly schedules: Schedules;
  readonly #engine: Engine;
  readonly #producers: SharedProducers;
  readonly #view: View | undefined;
  #closing: Promise<void> | undefined;

  constructor(options?: ClientOptions) {
    this.#view = options instanceof View ? options : undefined;
    this.#producers = this.#view?.producers ?? new SharedProducers(this.#connect(options));
    this.#engine = this.#producers.engine;
    this.kv = new Kv(this.#engine);
    this.schedules = new Schedules(this.#engine);
  }

  #connect(options?: ClientOptions): Engine {
    const checked = clientOptions(options);
    const tracing = options?.openTelemetry && new Tracing(options.openTelemetry);
    const warn = options?.onWarning ?? warnOnConsole;
    return new Engine(new Connection(checked, warn, tracing, (engine, started) => this.#on(engine, started)));
  }

  #on(engine: Engine, started: View['started']): Client {
    return new Client(new View(this.#producers.on(engine), started) as ClientOptions);
  }

  /** A client bound to one partition. It shares this connection, and closing it does nothing. */
  partition(partition: number): Client {
    const engine = new Engine(this.#engine.connection, check.partition(partition, 'partition'));
    return this.#on(engine, this.#view?.started);
  }

  get boundPartition(): number | undefined {
    return this.#engine.partition;
  }

  /** Refers to a queue, which need not exist yet. The default codec is `json()`. */
  queue<T = unknown>(name: string, codec: Codec<T> = json()): Queue<T> {
    checkCodec(codec, 'codec');
    return new Queue(this.#producers, check.nonEmpty(name, 'the queue name'), codec);
  }

  /** Refers to a workflow. With `code`, it can also serve its runs. */
  workflow<I = void, O = unknown>(
    name: string,
    code: (run: Run, input: I) => O | PromiseLike<O>,
    options?: WorkflowOptions<I>,
  ): Workflow<I, O>;
  workflow<I = unknown, O = unknown>(name: string): Workflow<I, O>;
  workflow<I, O>(
    name: string,
    code?: (run: Run, input: I) => unknown,
    options?: WorkflowOptions<I>,
  ): Workflow<I, O> {
    workflowOptions(options);
    return new Workflow(this.queue(name, json(options?.validate)), code);
  }

  listQueues(options?: CallOptions): Promise<string[]> {
    return admin(this.#engine)('list_queues', options);
  }

  transaction(): Transaction {
    const transaction = new Transaction(this.#engine);
    this.#view?.started?.(transaction);
    return transaction;
  }

  /**
   * Stops workers, flushes producers and detaches consumers. Other calls in progress then fail. An abort
   * closes the client at once, and leaves its sessions to expire.
   */
  async close(options?: CallOptions): Promise<void> {
    const signal = check.signalOf(options);
    if (this.#view) return;
    await abortable((this.#closing ??= this.#engine.close()), signal, () => this.#engine.destroy());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
