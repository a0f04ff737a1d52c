import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type Job, StaleLeaseError } from '@quorate/client';
import { assertStats, eventually, gate, setUp, test } from './support';

test("a job's transaction commits only while it has its lease", async (t) => {
  const { queue } = await setUp(t);
  const { queue: shipments } = await setUp(t);
  const finish = gate();
  const started = new Promise<Job<number>>((resolve) => {
    queue.worker((job) => {
      resolve(job);
      return finish.opened;
    });
  });
  await queue.publish(1, { id: 'order' });
  const job = await started;
  const target = job.local().queue<number>(shipments.name);
  const commits = [job, job.local()].map((source) => () => source.transaction().publish(target, 1).commit());
  for (const commit of commits) await commit();
  assert.ok(await queue.cancel('order'));
  for (const commit of commits) await assert.rejects(commit(), StaleLeaseError);
  await assertStats(shipments, { length: 2 });
  finish.open();
});

test('a cancelled handler holds its key until it ends', async (t) => {
  const { queue } = await setUp<string>(t, { subscription: { order: 'key' } });
  const events: string[] = [];
  const seen = (event: string) => eventually(() => assert.ok(events.includes(event)));
  const finish = gate();
  const handler = async (job: Job<string>) => {
    if (job.value === 'charge') {
      events.push('charge starts');
      await once(job.signal, 'abort');
      events.push('cancelled');
      await finish.opened;
    }
    events.push(job.value);
  };
  queue.worker(handler, { grace: 3_600_000 });
  await queue.publish('charge', { key: 'anna', id: 'charge' });
  await seen('charge starts');
  await queue.cancel('charge');
  await seen('cancelled');
  await queue.publish('refund', { key: 'anna' });
  await queue.publish('other', { key: 'bert' });
  await seen('other');
  finish.open();
  await seen('refund');
  assert.deepEqual(events, ['charge starts', 'cancelled', 'other', 'charge', 'refund']);
});
