import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type BatchHandler, type BatchMiddleware, ConfigError, type Job, text } from '@quorate/client';
import { assertStats, drain, gate, range, setUp, test, untilStats } from './support';

const values = (jobs: Job<number>[]) => jobs.map((job) => job.value);

test('a batch is acknowledged in the transaction of its handler, through middleware', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { keepStatus: 60_000 } });
  const out = client.queue<number[]>((await setUp(t)).queue.name);
  await queue.publishMany(range(6), { each: (n) => ({ id: `m${n}` }) });
  const sizes: number[] = [];
  const count: BatchMiddleware = (jobs, next) => {
    sizes.push(jobs.length);
    return next();
  };
  queue.batchWorker((jobs) => jobs[1]!.result('second').publish(out, values(jobs.splice(0))), {
    size: 3,
    linger: 5000,
    middleware: [count],
  });
  await untilStats(queue, { acknowledged: 6 });
  assert.deepEqual([sizes, (await drain(out)).flat()], [[3, 3], range(6)]);
  assert.deepEqual(
    [(await queue.status('m0'))!.result, (await queue.status('m1'))!.result],
    [undefined, 'second'],
  );
  for (const options of [{ size: 513 }, { concurrency: 2 }]) {
    assert.throws(() => queue.batchWorker(() => {}, options), ConfigError);
  }
});

test('only the faulty messages of a batch fail', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1, keepStatus: 60_000 } });
  await queue.publishMany(range(8), { each: (n) => ({ id: `m${n}` }) });
  await client.queue(queue.name, text).publish('odd');
  await queue.publishMany([8, 9]);
  queue.batchWorker(
    (jobs) => {
      if (values(jobs).includes(1)) throw new RangeError('one');
      jobs
        .find((job) => job.value === 4)
        ?.transaction()
        .delete('forgotten');
      return 'not a result';
    },
    { size: 3, linger: 200 },
  );
  await untilStats(queue, { acknowledged: 8, parked: 3 });
  const types = (await Array.fromAsync(queue.parked())).map((it) => [
    it.position,
    it.failures[0]!.reason.split(':')[0],
  ]);
  assert.deepEqual(types.flat(), [2n, 'RangeError', 5n, 'ConfigError', 9n, 'DecodeError']);
  assert.equal((await queue.status('m0'))!.result, undefined);
});

test('cancelling one message of a batch aborts the call, and the others are handled again', async (t) => {
  const { queue } = await setUp(t);
  await queue.publishMany(range(3), { each: (n) => ({ id: `m${n}` }) });
  const [started, aborted] = [gate(), gate()];
  queue.batchWorker(
    async (jobs) => {
      if (jobs.length === 1) return;
      started.open();
      await Promise.all(jobs.map((job) => once(job.signal, 'abort'))).then(aborted.open);
    },
    { size: 3, linger: 5000 },
  );
  await started.opened;
  await Promise.all([queue.cancel('m1'), aborted.opened]);
  await untilStats(queue, { length: 0 });
  await assertStats(queue, { acknowledged: 2, failed: 0 });
});

test('errors in a returned array fail only their messages', async (t) => {
  const check = (job: Job<number>) => (job.value === 1 ? new RangeError('one') : undefined);
  const settle = (job: Job<number>) => (check(job) ? Promise.reject(check(job)!) : Promise.resolve());
  const handlers: BatchHandler<number>[] = [
    (jobs) => jobs.map(check),
    (jobs) => Promise.allSettled(jobs.map(settle)),
  ];
  for (const handler of handlers) {
    const { queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
    await queue.publishMany(range(3));
    queue.batchWorker(handler, { size: 3, linger: 50 });
    await untilStats(queue, { acknowledged: 2, parked: 1 });
    const [parked] = await Array.fromAsync(queue.parked());
    assert.match(parked!.failures[0]!.reason, /returned an array.*caused by RangeError: one/);
  }
});

test('an undecodable message follows the policy', async (t) => {
  for (const [onUndecodable, attempts] of [
    ['park', [1]],
    ['retry', [2]],
    ['discard', []],
  ] as const) {
    const { client, queue } = await setUp(t, { subscription: { maxAttempts: 2, backoff: [1, 1] } });
    await client.queue(queue.name, text).publish('odd');
    await queue.publish(1);
    const seen: number[] = [];
    queue.batchWorker((jobs) => seen.push(...values(jobs)), { onUndecodable });
    await untilStats(queue, { length: attempts.length, parked: attempts.length });
    assert.deepEqual(
      [seen, (await Array.fromAsync(queue.parked())).map((it) => it.attempt)],
      [[1], attempts],
    );
    assert.throws(() => queue.worker(() => {}, { onUndecodable: 'skip' as never }), ConfigError);
  }
});
