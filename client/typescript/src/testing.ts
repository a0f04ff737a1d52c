/**
 * A temporary cluster for tests, with faults and a clock that they control.
 *
 * @module @quorate/client/testing
 */
import { type ChildProcessByStdio, execFile, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import type { Socket } from 'node:net';
import { resolve as absolute } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';
import * as timers from 'node:timers';
import { promisify } from 'node:util';
import * as check from './check';
import { Client, type ClientOptions } from './client';
import { ClosedError, ConfigError, QuorateError, TimeoutError } from './errors';
import { closed, describe, ignore } from './failure';
import { abortable, type CallOptions } from './waiting';

export interface TestClusterOptions extends CallOptions {
  /** From 1, the default, to 9. Use three to test leader changes and partitions. */
  nodes?: number;
}

const TIMEOUT_MS = 120_000;
// Taken now, because a test may install fake timers.
const { setTimeout, clearTimeout } = timers;
const startOptions = check.shape<TestClusterOptions>({ nodes: check.integer(1, 9), signal: check.signal });

/** Its timer also keeps Node.js alive, which the server does not. */
function inTime<T>(work: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const late = () => reject(new TimeoutError(`the test cluster did not answer in ${TIMEOUT_MS / 1000} s`));
    const timer = setTimeout(late, TIMEOUT_MS);
    work.finally(() => clearTimeout(timer)).then(resolve, reject);
  });
}

/**
 * Runs nodes on free loopback ports, with temporary data, until it is closed or this process ends. They are
 * named `n1`, `n2` and so on. A call that needs a leader rejects if there is none for 20 s.
 */
export class TestCluster implements AsyncDisposable {
  /** @internal */
  readonly child: ChildProcessByStdio<Writable, Readable, null>;
  // The developer's own endpoints and credentials must not reach this cluster.
  readonly #env = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !name.startsWith('QUORATE_')),
  );
  readonly #lines: AsyncIterator<string, undefined>;
  readonly #ended: Promise<QuorateError>;
  #ready!: { endpoints: string[]; http_url: string; amqp_url: string };
  #closing: Promise<void> | undefined;

  private constructor(nodes: number) {
    const name = process.env.QUORATE_BIN || 'quorate';
    const child = spawn(name.includes('/') ? absolute(name) : name, ['test-cluster', `--nodes=${nodes}`], {
      env: this.#env,
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    this.child = child;
    this.#ended = new Promise((resolve) => {
      child.on('error', (cause) => {
        const action = 'put the server on the PATH, or set QUORATE_BIN';
        resolve(new ConfigError(`cannot run ${name}: ${action}`, { action, cause }));
      });
      child.on('exit', () => resolve(new ClosedError('the test cluster has ended; see its standard error')));
    });
    child.stdin.on('error', ignore); // reading reports it
    this.#lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    // When this process ends, so does the server's input, and with it the server.
    for (const handle of [child, child.stdin as Socket, child.stdout as Socket]) handle.unref();
  }

  /** Starts `QUORATE_BIN`, or else `quorate` on the `PATH`, and waits until it accepts requests. */
  static async start(options?: TestClusterOptions): Promise<TestCluster> {
    startOptions(options);
    const cluster = new TestCluster(options?.nodes ?? 1);
    try {
      cluster.#ready = await abortable(cluster.#answer(), options?.signal);
    } catch (error) {
      await cluster.close();
      throw error;
    }
    return cluster;
  }

  /** The nodes' client URLs. Join them with commas to set `QUORATE_ENDPOINT`. */
  get endpoints(): readonly string[] {
    return this.#ready.endpoints;
  }

  /** The URL of the HTTP API. */
  get httpUrl(): string {
    return this.#ready.http_url;
  }

  /** The URL of an AMQP 0-9-1 gateway, with credentials. */
  get amqpUrl(): string {
    return this.#ready.amqp_url;
  }

  /** Returns a new client. Close it before the cluster. */
  client(options?: Omit<ClientOptions, 'endpoints'>): Client {
    return new Client({ ...options, endpoints: this.endpoints });
  }

  /** Creates an empty namespace, and returns its name. */
  async createNamespace(options?: CallOptions): Promise<string> {
    const [name, signal] = [`test-${randomUUID()}`, this.#begin(options)];
    const args = ['namespace', 'create', name, '--endpoint', this.endpoints.join()];
    try {
      await promisify(execFile)(this.child.spawnfile, args, { env: this.#env, timeout: TIMEOUT_MS, signal });
    } catch (cause) {
      signal?.throwIfAborted();
      throw new QuorateError(describe(cause), { cause });
    }
    return name;
  }

  /** Returns the name of the leader, and waits for one if necessary. */
  async leader(options?: CallOptions): Promise<string> {
    return (await this.#call<{ node: string }>('leader', options)).node;
  }

  /**
   * Kills the leader without warning, waits until another node leads, and restarts it. A single node is
   * restarted at once. Returns the name of the killed node.
   */
  async killLeader(options?: CallOptions): Promise<string> {
    return (await this.#call<{ node: string }>('kill-leader', options)).node;
  }

  /** Separates these nodes from the others until `heal` or the next partition. Clients reach all nodes. */
  async partition(nodes: string | readonly string[], options?: CallOptions): Promise<void> {
    const names = check.strings(typeof nodes === 'string' ? [nodes] : nodes, 'nodes');
    const known = check.oneOf(...this.endpoints.map((_, index) => `n${index + 1}`));
    for (const name of names) known(name, 'each of nodes');
    await this.#call(names.length > 0 ? `partition ${names.join(' ')}` : 'heal', options);
  }

  /** Ends a partition. */
  async heal(options?: CallOptions): Promise<void> {
    await this.#call('heal', options);
  }

  /** Ends every lease. That counts as a failed attempt, so the message returns after its backoff. */
  async expireLeases(options?: CallOptions): Promise<void> {
    await this.#call('expire-leases', options);
  }

  /**
   * Advances the cluster's clock by up to 100 years, and waits until the new time applies. Delays, retries,
   * leases, sessions, expiry and schedules behave as if that much time had passed.
   */
  async advance(milliseconds: number, options?: CallOptions): Promise<void> {
    await this.#call(`advance ${Math.round(check.millis(milliseconds, 'the duration'))}ms`, options);
  }

  /**
   * Runs `work`, such as a workflow's `result`. Meanwhile, whenever no worker holds a message, the clock jumps
   * to the end of the next sleep, timeout or backoff. Send the signals that a run needs first, or it times out.
   */
  async skippingTime<T>(work: () => Promise<T>): Promise<T> {
    check.callback(work, 'work');
    await this.#call('skip-time on');
    try {
      return await work();
    } finally {
      await this.#call('skip-time off');
    }
  }

  /** Stops the cluster, which deletes its data. */
  close(): Promise<void> {
    return (this.#closing ??= this.#stop());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #stop(): Promise<void> {
    if (this.child.pid === undefined) return; // it never ran
    this.child.kill();
    await inTime(this.#ended).finally(() => this.child.kill('SIGKILL'));
  }

  #begin(options?: CallOptions): AbortSignal | undefined {
    const signal = check.signalOf(options);
    signal?.throwIfAborted();
    if (this.#closing) throw closed('test cluster');
    return signal;
  }

  #call<T>(command: string, options?: CallOptions): Promise<T> {
    const signal = this.#begin(options);
    this.child.stdin.write(`${command}\n`);
    return abortable(this.#answer(), signal);
  }

  /** Answers come in order, and a call that stopped waiting still takes its own. */
  async #answer<T>(): Promise<T> {
    const { value } = await inTime(this.#lines.next());
    if (value === undefined) throw await inTime(this.#ended);
    const answer = JSON.parse(value) as T & { error?: string };
    if (answer.error !== undefined) throw new QuorateError(answer.error);
    return answer;
  }
}
