import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test as nodeTest, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, type ClientOptions, type Queue, type QueueSettings, type Stats } from '@quorate/client';
import { cluster, serverOf } from './server';

/** Loads a module that the package does not export. */
export const internal = (name: string) => createRequire(__filename)(`../../dist/${name}.js`);

export function test(name: string, body: (t: TestContext) => void | Promise<void>): void {
  void nodeTest(name, { timeout: 300_000 }, body);
}

export async function connect(t: TestContext, options?: ClientOptions) {
  const client = new Client({ endpoints: (await cluster()).endpoints, timeout: 60_000, ...options });
  t.after(() => client.close());
  return client;
}

/** A new client with a new queue. */
export async function setUp<T = number>(t: TestContext, settings?: QueueSettings) {
  const warnings: string[] = [];
  const client = await connect(t, { onWarning: (message) => warnings.push(message) });
  const queue = client.queue<T>(randomUUID());
  await queue.create(settings);
  return { client, queue, warnings };
}

/** Repeats until it does not throw. */
export async function eventually<T>(attempt: () => T | Promise<T>): Promise<T> {
  for (const deadline = Date.now() + 60_000; ; await sleep(25)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

export async function assertStats(of: { stats(): Promise<Stats> }, expected: Partial<Stats>) {
  const stats = await of.stats();
  assert.deepEqual(stats, { ...stats, ...expected });
}

export const untilStats: typeof assertStats = (of, expected) => eventually(() => assertStats(of, expected));

/** Consumes everything that is ready. */
export async function drain<T>(queue: Queue<T>): Promise<T[]> {
  const [{ ready }, values, acks] = [await queue.stats(), [] as T[], [] as Promise<void>[]];
  await using consumer = await queue.consumer();
  while (values.length < ready) {
    const delivery = await consumer.receive();
    values.push(delivery.value);
    acks.push(delivery.ack());
  }
  await Promise.all(acks);
  return values;
}

/** Returns a function that lists how many messages each native call of an operation had. */
export function spyOnCalls(t: TestContext, op: string): () => number[] {
  const engine: { call(op: string, args: [number, unknown[]]): unknown } =
    internal('engine').Engine.prototype;
  const { mock } = t.mock.method(engine, 'call');
  return () =>
    mock.calls.filter((call) => call.arguments[0] === op).map((call) => call.arguments[1][1].length);
}

export async function whilePaused(body: () => Promise<void>) {
  const child = serverOf(await cluster());
  child.kill('SIGSTOP');
  try {
    // On Linux, one thread takes the signal when it gets a core. Until then the others still answer.
    if (process.platform === 'linux') {
      await eventually(() => assert.match(readFileSync(`/proc/${child.pid}/status`, 'utf8'), /^State:\sT/m));
    }
    await body();
  } finally {
    child.kill('SIGCONT');
  }
}

export function gate() {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { opened: promise, open: () => resolve() };
}

export const range = (length: number) => Array.from({ length }, (_, n) => n);
export const block = (ms: number) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
export const endOfTick = () => new Promise((resolve) => process.nextTick(resolve));
