import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import { ClosedError, ConfigError, DecodeError, type Handler, type Job, Snooze, text } from '@quorate/client';
import { endpoints, quorate, root, run } from './server';
import { assertStats, drain, eventually, internal, range, setUp, test, untilStats } from './support';

test('a reason is one line with types and causes', () => {
  class Declined extends Error {}
  const loop = new Error('loop');
  loop.cause = loop;
  const refused = new AggregateError([new Error('connect ECONNREFUSED')]);
  const reasons = new Map<unknown, string>([
    [new Declined('no\n  money', { cause: 402 }), 'Declined: no money; caused by 402'],
    [
      new TypeError('fetch failed', { cause: refused }),
      'TypeError: fetch failed; caused by AggregateError; caused by Error: connect ECONNREFUSED',
    ],
    [new Error('a: b', { cause: new RangeError('b') }), 'Error: a; caused by RangeError: b'],
    [loop, 'Error: loop'],
    [undefined, 'undefined'],
  ]);
  for (const [thrown, reason] of reasons) assert.equal(internal('diagnosis').diagnose(thrown).reason, reason);
});

test('a long stack keeps the message and the innermost frames of each cause', () => {
  const stackOf = (thrown: unknown): string => internal('diagnosis').diagnose(thrown).stack;
  const short = new Error('outer', { cause: new RangeError('inner') });
  assert.equal(stackOf(short), `${short.stack}\nCaused by: ${(short.cause as Error).stack}`);
  const long = (name: string, cause?: unknown) => {
    const frames = range(300).map((n) => `\n    at ${name}${n} (/srv/é.js:1:1)`);
    const stack = `Error: ${name} ${'é\n'.repeat(9000)}${frames.join('')}`;
    return Object.assign(new Error(name, { cause }), { stack });
  };
  const stack = stackOf(long('outer', long('inner', 402)));
  assert.ok(Buffer.byteLength(stack) <= 4096 && Buffer.byteLength(stack) > 4000);
  assert.match(stack, /^Error: outer é.*at outer0 .*Caused by: Error: inner é.*at inner0 .*Caused by: 402$/s);
  assert.equal(stackOf('no error'), '');
});

test('backpressure waits and counts no attempt, however a handler meets it', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
  const out = client.queue<number>(`${queue.name}-out`);
  await out.create({ maxLength: 1 });
  await out.publish(-1);
  const handlers: Handler<number>[] = [
    (job) => job.transaction().publish(out, job.value),
    (job) => job.transaction().requireLengthBelow(out, 1).publish(out, job.value),
    async (job) => void (await out.publish(job.value)),
    async (job) => void (await out.publishMany([job.value])),
    async (job) => void (await client.transaction().publish(out, job.value).commit()),
    async (job) => void (await job.transaction().requireLengthBelow(out, 1).publish(out, job.value).commit()),
  ];
  await assert.rejects(out.publish(0), { reason: 'QUEUE_FULL', backpressure: true });
  await queue.publishMany(range(handlers.length));
  const runs: number[] = [];
  queue.worker((job) => runs.push(job.value) && handlers[job.value]!(job));
  await eventually(() => assert.deepEqual(new Set(runs.slice(handlers.length)), new Set([2, 3, 4, 5])));
  await assertStats(queue, { failed: 0, parked: 0, acknowledged: 0 });
  await out.update({ maxLength: null });
  out.worker(() => {});
  await untilStats(queue, { failed: 0, acknowledged: handlers.length });
  await untilStats(out, { acknowledged: handlers.length + 1 });
});

test('publishes behind one that met a full queue are backpressure too', async (t) => {
  const { queue } = await setUp(t, { maxLength: 1 });
  await queue.publish(0);
  const results = await Promise.allSettled(range(3000).map((n) => queue.publish(n)));
  const others = results.filter((it) => it.status === 'fulfilled' || !it.reason.backpressure);
  assert.deepEqual(others.slice(0, 1), []);
});

test('a lasting conflict counts an attempt, and with onConflict every one does', async (t) => {
  for (const [onConflict, runs] of [[undefined, 2] as const, ['retry', 1] as const]) {
    const { client, queue } = await setUp<string>(t, { subscription: { maxAttempts: 1 } });
    await client.kv.put(queue.name, 1);
    await queue.publishMany(['returned', 'thrown']);
    const handler = t.mock.fn((job: Job<string>) => {
      const step = job.transaction().requireAbsent(queue.name).put(queue.name, 2);
      return job.value === 'returned' ? step : step.commit();
    });
    queue.worker(handler, { onConflict });
    await untilStats(queue, { parked: 2 });
    assert.equal(handler.mock.callCount(), 2 * runs);
    for (const { failures } of await Array.fromAsync(queue.parked())) {
      assert.match(failures[0]!.reason, /^Conflict: .*requires that it is absent/);
    }
    assert.throws(() => queue.worker(handler, { onConflict: 'never' as never }), ConfigError);
  }
});

test('stored reasons have their cause, and no position', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
  await client.queue(queue.name, text).publishMany(['a', 'a']);
  await queue.publish(1);
  queue.worker(() => Promise.reject(new TypeError('fetch failed', { cause: new Error('refused') })));
  await untilStats(queue, { parked: 3 });
  const env = { QUORATE_ENDPOINT: await endpoints() };
  const parked = await run(quorate, ['parked', 'list', queue.name, '--output', 'json'], root, env);
  assert.match(parked, /"TypeError: fetch failed; caused by Error: refused"/);
  assert.match(parked, /"DecodeError: the message cannot be decoded; caused by TypeError: its content type/);
});

test('a forgotten transaction fails its message', async (t) => {
  const { client, queue, warnings } = await setUp<string>(t, { subscription: { maxAttempts: 1 } });
  const out = client.queue<string>(`${queue.name}-out`);
  await out.create();
  const step = (job: Parameters<Handler<string>>[0]) => job.transaction().publish(out, job.value);
  const handlers: Record<string, Handler<string>> = {
    forgotten: (job) => void step(job),
    forgottenReply: (job) => void job.reply(1),
    oneOfTwo: (job) => step(job) && step(job),
    empty: (job) => void job.transaction(),
    abandoned: (job) => step(job).abandon(),
    committed: async (job) => void (await step(job).commit()),
    snoozed: (job) => step(job) && new Snooze(600_000),
  };
  await queue.publishMany(Object.keys(handlers));
  queue.worker((job) => handlers[job.value]!(job));
  await untilStats(queue, { parked: 3, acknowledged: 3, leased: 0, length: 4 });
  assert.equal(warnings.filter((it) => it.includes('did not `return`')).length, 3);
  assert.deepEqual(await drain(out), ['committed']);
  const dropped = client.transaction().publish(out, 'dropped');
  dropped.abandon();
  await assert.rejects(dropped.commit(), ClosedError);
});

test('a DecodeError that ends a consumer counts an attempt, and a break does not', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
  await client.queue(queue.name, text).publish('seven');
  await queue.publish(8);
  async function consume(look: (delivery: { value: number }) => unknown) {
    await using consumer = await queue.consumer();
    for await (const delivery of consumer) return look(delivery);
  }
  await consume(inspect);
  await assertStats(queue, { failed: 0, ready: 2 });
  await assert.rejects(
    consume((it) => it.value),
    DecodeError,
  );
  await assertStats(queue, { parked: 1, ready: 1 });
  assert.equal(await consume((it) => it.value), 8);
});
