import assert from 'node:assert/strict';
import { once } from 'node:events';
import { ConfigError, EncodeError, InvalidError, type Job, UnknownMessageError } from '@quorate/client';
import { assertStats, gate, setUp, test, untilStats } from './support';

const kept = { subscription: { keepStatus: 600_000, maxAttempts: 1 } };

test('a status follows its message from ready to its result', async (t) => {
  const { queue } = await setUp(t, kept);
  await queue.subscription('audit').create();
  assert.deepEqual([await queue.status('a'), await queue.wait('a', 60_000)], [undefined, undefined]);
  await queue.publish(21, { id: 'a' });
  assert.equal((await queue.wait('a', 10))?.state, 'ready');
  await assert.rejects(queue.wait('a', 60_000, { signal: AbortSignal.timeout(10) }), {
    name: 'TimeoutError',
  });
  const [reported, finish] = [gate(), gate()];
  const handler = async (job: Job<number>) => {
    await job.progress({ percent: 50 });
    reported.open();
    await finish.opened;
    return job.value * 2;
  };
  queue.worker(handler, { name: 'doubler' });
  await reported.opened;
  const running = (await queue.status('a'))!;
  const expected = { position: 1n, state: 'leased', consumer: 'doubler', progress: { percent: 50 } };
  assert.deepEqual(running, { ...running, ...expected, outcome: undefined, result: undefined });
  assert.ok(running.dueAt! > running.publishedAt);
  finish.open();
  const done = (await queue.wait('a', 60_000))!;
  assert.deepEqual(done, { ...done, state: 'done', outcome: 'acknowledged', result: 42, failures: [] });
  assert.ok(done.finishedAt! >= running.publishedAt);
  assert.equal(JSON.parse(JSON.stringify(done)).position, '1');
  assert.equal((await queue.status('a', { subscription: 'audit' }))?.state, 'ready');
  await assert.rejects(queue.wait('a', 10, { subscription: 'audit' }), InvalidError);
  await assert.rejects(queue.wait('a', NaN), ConfigError);
});

test('a waiter learns that its message was parked, with the stack', async (t) => {
  const { queue } = await setUp(t, kept);
  await queue.publish(1, { id: 'a' });
  queue.worker(function charge() {
    throw new TypeError('declined', { cause: new RangeError('no money') });
  });
  const { state, failures, stack } = (await queue.wait('a', 60_000))!;
  assert.deepEqual(
    [state, failures[0]!.attempt, failures[0]!.reason],
    ['parked', 1, 'TypeError: declined; caused by RangeError: no money'],
  );
  assert.match(stack!, /^TypeError: declined\n +at .*charge.*\nCaused by: RangeError: no money\n +at /s);
});

test('a result that cannot be stored never repeats the work', async (t) => {
  const { queue, warnings } = await setUp<string>(t, kept);
  const largest = 'é'.repeat(32_767);
  const results: Record<string, (job: Job) => unknown> = {
    largest: () => largest,
    large: () => `${largest}a`,
    map: () => new Map(),
    nothing: () => undefined,
    explicit: (job) => job.result(`${largest}a`),
  };
  await queue.publishMany(Object.keys(results), { each: (id) => ({ id }) });
  await queue.publish('map');
  queue.worker((job) => results[job.value]!(job));
  await untilStats(queue, { acknowledged: 5, parked: 1 });
  assert.equal((await queue.status('largest'))?.result, largest);
  for (const id of ['large', 'map', 'nothing']) assert.equal((await queue.status(id))!.result, undefined);
  assert.match((await queue.status('explicit'))!.failures[0]!.reason, /^EncodeError: .* 65537 bytes/);
  assert.equal(warnings.filter((it) => it.includes('without its result')).length, 2);
});

test('a returned value does no harm if nothing can keep it', async (t) => {
  for (const subscription of [{}, { autoAck: true }]) {
    const { queue, warnings } = await setUp(t, { subscription });
    await queue.publish(1, { id: 'a' });
    const called = gate();
    const handler = t.mock.fn((job: Job) =>
      job
        .progress(1)
        .then(called.open)
        .then(() => 'done'),
    );
    const worker = queue.worker(handler);
    await called.opened;
    await worker.stop();
    await assertStats(queue, { acknowledged: 1, failed: 0 });
    assert.equal(handler.mock.callCount(), 1);
    assert.doesNotMatch(warnings.join(), /failed|retrying/);
  }
});

test('a handler may return the commit that acknowledged its message', async (t) => {
  const { queue, warnings } = await setUp(t, kept);
  await queue.publish(1, { id: 'a' });
  const worker = queue.worker((job) => job.result('mine').commit());
  assert.equal((await queue.wait('a', 60_000))?.result, 'mine');
  await worker.stop();
  assert.deepEqual(warnings, []);
});

test('a consumer stores a result in a transaction', async (t) => {
  const { client, queue } = await setUp(t, kept);
  await queue.publish(1, { id: 'a' });
  const delivery = await (await queue.consumer()).receive();
  await client.transaction().result(delivery, null).commit();
  assert.equal((await queue.status('a'))?.result, null);
});

test('cancelling ends a message, and tells its handler', async (t) => {
  const { client, queue } = await setUp(t, kept);
  await queue.publishMany([1, 2, 3], { each: (n) => ({ id: `m${n}` }) });
  await client.transaction().cancelUnfinished(queue, 'm1').cancelUnfinished(queue, 2n).commit();
  await assert.rejects(client.transaction().cancelUnfinished(queue, 'm1').commit(), UnknownMessageError);
  const job = await new Promise<Job>((resolve) => {
    queue.worker((it) => {
      resolve(it);
      return once(it.signal, 'abort');
    });
  });
  await assert.rejects(job.progress('a'.repeat(1023)), EncodeError);
  const [isCancelled] = await Promise.all([queue.cancel('m3'), once(job.signal, 'abort')]);
  assert.deepEqual([isCancelled, await queue.cancel('m3'), await queue.cancel('none')], [true, false, false]);
  await assert.rejects(job.progress(1), { reason: 'STALE_LEASE' });
  for (const id of ['m1', 'm2', 'm3']) assert.equal((await queue.status(id))?.outcome, 'cancelled');
});
