import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import {
  ConfigError,
  InTransitError,
  InvalidError,
  OutcomeUnknownError,
  partitionOf,
  PartitionRequiredError,
  type Queue,
  StaleLeaseError,
} from '@quorate/client';
import { cluster } from './server';
import { assertStats, connect, range, test, untilStats } from './support';

/** A key for each partition. */
const KEYS = ['fay', 'ivan', 'bob', 'anna'];

/** In a new namespace, because the number of partitions also applies to its keys. */
async function partitioned(t: TestContext) {
  const namespace = await (await cluster()).createNamespace();
  const client = await connect(t, { namespace, onWarning: () => undefined });
  const [queue, plain] = [client.queue<number>('orders'), client.queue('plain')];
  await plain.create();
  await queue.create({ partitions: 4, shards: 1, subscription: { lease: 3_600_000, maxAttempts: 1 } });
  return { client, queue, plain };
}

const fill = (queue: Queue<number>, count = 4) =>
  queue.publishMany(range(count), { each: (n) => ({ key: KEYS[n % 4] }) });

async function receive(queue: Queue<number>, count: number) {
  const consumer = await queue.consumer();
  const all = [];
  while (all.length < count) all.push(await consumer.receive());
  return all.sort((a, b) => a.value - b.value);
}

test('keys hash to partitions as in Kafka', () => {
  assert.deepEqual(
    KEYS.map((key) => partitionOf(key, 4)),
    range(4),
  );
  assert.equal(partitionOf(new TextEncoder().encode('abc'), 1000), 479_470_107 % 1000);
  assert.ok(partitionOf('', 4) < 4);
});

test('the number of partitions is read and raised', async (t) => {
  const { queue, plain } = await partitioned(t);
  assert.deepEqual([await plain.partitions(), await queue.partitions()], [0, 4]);
  assert.equal(await queue.create(await queue.settings()), false);
  await queue.update(await queue.settings());
  await assert.rejects(queue.update({ partitions: 5 }), ConfigError);
  await assert.rejects(queue.repartition(5, { shards: 1 }), InvalidError);
  await queue.repartition(5, { remapKeys: true, shards: 1 });
  assert.equal(await queue.partitions(), 5);
});

test('a bound client sees one partition', async (t) => {
  const { client, queue } = await partitioned(t);
  assert.deepEqual(
    await fill(queue),
    range(4).map((partition) => ({ position: 1n, duplicate: false, partition })),
  );
  assert.equal((await queue.publish(4, { partition: 2 })).partition, 2);
  const bound = client.partition(2);
  assert.deepEqual([bound.boundPartition, client.boundPartition], [2, undefined]);
  await bound.close();
  assert.equal((await bound.queue(queue.name).publish(5)).partition, 2);
  await bound.kv.put(queue.name, 1);
  assert.deepEqual(
    [await client.kv.get(queue.name), (await bound.kv.get(queue.name))?.value],
    [undefined, 1],
  );
  await assertStats(queue, { length: 6, inTransit: 0 });
  await assertStats(bound.queue(queue.name), { length: 3 });
  assert.throws(() => client.partition(1024), ConfigError);
});

test('acknowledgements of one tick keep their partitions apart', async (t) => {
  const { client, queue } = await partitioned(t);
  await fill(queue);
  const all = await receive(queue, 4);
  await client.partition(1).queue(queue.name).subscription().seek('latest');
  const results = await Promise.allSettled(all.map((it) => it.ack()));
  const isStale = results.map((it) => it.status === 'rejected' && it.reason instanceof StaleLeaseError);
  assert.deepEqual(isStale, [false, true, false, false]);
  await assertStats(queue, { length: 0 });
});

test('parked lists cover all partitions', async (t) => {
  const { client, queue } = await partitioned(t);
  await fill(queue, 8);
  for (const it of await receive(queue, 8)) await (it.partition === 1 ? it.ack() : it.park('no'));
  assert.deepEqual(
    (await Array.fromAsync(queue.parked())).map((it) => `${it.partition}:${it.value}`),
    ['0:0', '0:4', '2:2', '2:6', '3:3', '3:7'],
  );
  await assert.rejects(Array.fromAsync(queue.parked({ from: 2n })), PartitionRequiredError);
  const second = client.partition(2).queue(queue.name);
  assert.deepEqual(
    (await Array.fromAsync(second.parked({ from: 2n }))).map((it) => it.value),
    [6],
  );
  assert.throws(() => client.partition(3).transaction().takeParked(second, 1n), ConfigError);
});

test('log reads cover all partitions', async (t) => {
  const { queue } = await partitioned(t);
  await fill(queue, 2400);
  const all = await Array.fromAsync(queue.read());
  for (const partition of range(4)) {
    const values = all.filter((it) => it.partition === partition).map((it) => it.value);
    assert.deepEqual(
      values,
      range(600).map((n) => 4 * n + partition),
    );
  }
  await assert.rejects(Array.fromAsync(queue.read(1n)), PartitionRequiredError);
  let seen = 0;
  for await (const it of queue.read('earliest', { follow: true })) {
    if (++seen === 2400) await queue.publish(-1, { partition: 3 });
    if (it.value === -1) break;
  }
  assert.equal(seen, 2401);
});

test('a local transaction commits in its partition, and must not be forgotten', async (t) => {
  const { client, queue } = await partitioned(t);
  await fill(queue);
  queue.worker((job) => {
    const transaction = job.local().transaction().put(queue.name, job.value);
    return job.partition === 3 ? undefined : transaction;
  });
  await untilStats(queue, { acknowledged: 3, parked: 1 });
  const entries = await Promise.all(range(4).map((n) => client.partition(n).kv.get(queue.name)));
  assert.deepEqual(
    entries.map((it) => it?.value),
    [0, 1, 2, undefined],
  );
});

test('a commit that is in transit is not reported as unknown', async (t) => {
  const namespace = await (await cluster()).createNamespace();
  const queue = (await connect(t, { namespace })).queue('full');
  await queue.create({ partitions: 2, shards: 1, maxLength: 1 });
  await queue.publish(0, { partition: 1 });
  const hasty = await connect(t, { namespace, timeout: 3000 });
  const commit = hasty.transaction().publish(hasty.queue(queue.name), 1, { partition: 1 }).commit();
  await assert.rejects(commit, { reason: 'IN_TRANSIT', message: /^the request is committed/ });
  // Programs look for it as the cause of an unknown outcome.
  const isBoth = (error: Error) =>
    error instanceof OutcomeUnknownError && error.cause instanceof InTransitError;
  await assert.rejects(commit, isBoth);
});
