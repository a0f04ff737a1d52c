import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  ConfigError,
  DecodeError,
  type Job,
  NoLeaderError,
  Park,
  Retry,
  Snooze,
  StaleLeaseError,
  text,
  TimeoutError,
  UnknownQueueError,
} from '@quorate/client';
import { assertStats, block, connect, eventually, gate, range, setUp, test, untilStats } from './support';

test("a handler's result settles its message", async (t) => {
  const { client, queue, warnings } = await setUp<string>(t, { subscription: { backoff: [1, 1] } });
  const first: Record<string, () => unknown> = {
    ack: () => undefined,
    record: () => ({ kind: 'park', name: 'Hyde' }),
    number: () => 7,
    copy: () => ({ ...new Park('no') }),
    retry: () => new Retry({ after: 1, reason: 'busy' }),
    snooze: () => new Snooze(1),
    park: () => new Park('no'),
    thrownPark: () => Promise.reject(new Park('no')),
    throws: () => assert.fail(`boom \ud800 ${'é'.repeat(1000)}`),
    throwsNothing: () => Promise.reject(),
    returnsError: () => new Error('returned'),
    returnsClass: () => Retry,
    conflict: () => client.transaction().requireVersion(queue.name, 9n).delete(queue.name).commit(),
    noLeader: () => Promise.reject(new NoLeaderError('none')),
  };
  const attempts: Record<string, number[]> = {};
  await queue.publishMany(Object.keys(first));
  await client.queue(queue.name, text).publish('not JSON');
  queue.worker(({ value, attempt }) => {
    if ((attempts[value] ??= []).push(attempt) === 1) return first[value]!();
  });
  await untilStats(queue, { acknowledged: 11, parked: 4 });
  assert.deepEqual(attempts, {
    ack: [1],
    record: [1],
    number: [1],
    copy: [1],
    retry: [1, 2],
    snooze: [1, 1],
    park: [1],
    thrownPark: [1],
    throws: [1, 2],
    throwsNothing: [1, 2],
    returnsError: [1, 2],
    returnsClass: [1, 2],
    conflict: [1, 1],
    noLeader: [1, 1],
  });
  assert.match(warnings.join(), /boom/);
  assert.match(warnings.join(), /cannot be decoded.*parking/);
});

test('a lease is kept while a handler blocks the event loop', async (t) => {
  const { queue } = await setUp(t, { subscription: { lease: 3000, maxAttempts: 1 } });
  await queue.publish(1);
  const handler = t.mock.fn(() => block(4500));
  queue.worker(handler);
  await untilStats(queue, { acknowledged: 1, failed: 0 });
  assert.equal(handler.mock.callCount(), 1);
});

test('concurrency is bounded, and stopping waits for the handlers', async (t) => {
  const { queue } = await setUp(t);
  await queue.publishMany(range(10));
  const [finish, abort] = [gate(), new AbortController()];
  const handler = t.mock.fn(() => finish.opened);
  const worker = queue.worker(handler, {
    concurrency: 3,
    prefetch: 2,
    rateLimit: 1000,
    signal: abort.signal,
  });
  await untilStats(queue, { leased: 5 });
  await eventually(() => assert.equal(handler.mock.callCount(), 3));
  abort.abort();
  assert.equal(await Promise.race([worker.done, sleep(20, 'running')]), 'running');
  finish.open();
  await worker.done;
  await assertStats(queue, { acknowledged: handler.mock.callCount(), leased: 0, consumers: 0 });
  assert.deepEqual(getEventListeners(abort.signal, 'abort'), []);
});

test("the timeout aborts a job's signal, and its result is ignored", async (t) => {
  const { queue } = await setUp(t, { subscription: { backoff: [1, 1] } });
  await queue.publish(1);
  const aborted = gate();
  const worker = queue.worker((job) => once(job.signal, 'abort').then(aborted.open), { timeout: 50 });
  await aborted.opened;
  await worker.stop();
  await assertStats(queue, { acknowledged: 0, length: 1 });
});

test('a handler that outlasts the grace period is cancelled', async (t) => {
  const { queue } = await setUp(t);
  await queue.publish(1);
  const jobs: Job<number>[] = [];
  {
    await using worker = queue.worker((job) => new Promise(() => jobs.push(job)), { grace: 10 });
    await eventually(() => assert.equal(jobs.length, 1));
  }
  assert.ok(jobs[0]!.signal.reason instanceof StaleLeaseError);
  await assertStats(queue, { ready: 1 });
});

test('returned transactions commit once, also when they conflict', async (t) => {
  const { client, queue } = await setUp(t);
  await queue.publishMany(range(6));
  queue.worker(async (job) => {
    const seen = await client.kv.get<number>(queue.name);
    const step = job.transaction().requireHeld(job).requireUnchanged(queue.name, seen);
    step.put(queue.name, (seen?.value ?? 0) + 1);
    if (job.value === 0) await step.commit();
    return step;
  });
  await untilStats(queue, { acknowledged: 6, failed: 0 });
  assert.equal((await client.kv.get(queue.name))?.value, 6);
});

test('a worker that cannot run says why', async (t) => {
  const missing = (await connect(t)).queue('missing');
  await assert.rejects(missing.worker(() => {}).done, UnknownQueueError);
  assert.throws(() => missing.worker(() => {}, { concurrency: 0 }), ConfigError);
});

test('a request gets its own reply, or times out', async (t) => {
  const { queue } = await setUp(t);
  await assert.rejects(queue.request(0, { timeout: 20 }), TimeoutError);
  queue.worker((job) => job.reply(job.value * 2));
  assert.deepEqual(await Promise.all([1, 2, 3].map((n) => queue.request(n, { key: 'k' }))), [2, 4, 6]);
  await assert.rejects(queue.request(1, { validate: () => assert.fail() }), DecodeError);
});
