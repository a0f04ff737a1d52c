import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import { ClosedError, DecodeError, type Handler, Snooze, text } from '@quorate/client';
import { cluster, quorate, root, run } from './server';
import { assertStats, drain, internal, setUp, test, untilStats } from './support';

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
  for (const [thrown, reason] of reasons) assert.equal(internal('failure').reasonOf(thrown), reason);
});

test('stored reasons have their cause, and no position', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
  await client.queue(queue.name, text).publishMany(['a', 'a']);
  await queue.publish(1);
  queue.worker(() => Promise.reject(new TypeError('fetch failed', { cause: new Error('refused') })));
  await untilStats(queue, { parked: 3 });
  const env = { QUORATE_ENDPOINT: (await cluster()).endpoints };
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
