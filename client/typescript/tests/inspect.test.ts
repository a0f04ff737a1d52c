import assert from 'node:assert/strict';
import {
  ClosedError,
  ConfigError,
  DecodeError,
  Park,
  type ParkedOptions,
  text,
  UnknownQueueError,
} from '@quorate/client';
import { assertStats, drain, range, setUp, test, untilStats } from './support';

test('parked messages are listed, redriven, discarded and taken selectively', async (t) => {
  const { client, queue } = await setUp(t);
  const each = (n: number) => ({ key: `k${n}`, subject: `n.${n}`, headers: { n: Buffer.of(n % 256) } });
  await queue.publishMany(range(1100), { each });
  const worker = queue.batchWorker(() => new Park('no'), { size: 512 });
  await untilStats(queue, { parked: 1100 });
  await worker.stop();
  const values = async (options?: ParkedOptions) =>
    (await Array.fromAsync(queue.parked(options))).map((it) => it.value);
  assert.deepEqual(await values(), range(1100));
  assert.deepEqual(await values({ headers: { n: Buffer.of(200) }, from: 202n, to: 713n }), [456, 712]);
  const [one] = await Array.fromAsync(queue.parked({ key: 'k7' }));
  assert.deepEqual(
    [one!.position, one!.subject, one!.withKey, one!.failures[0]!.reason],
    [8n, 'n.7', false, 'no'],
  );
  assert.throws(() => client.transaction().ack(one as never), ConfigError);
  const correct = () => client.transaction().takeParked(queue, one!.position).publish(queue, -7).commit();
  await correct();
  await assert.rejects(correct(), { reason: 'PRECONDITION_FAILED' });
  const subscription = queue.subscription();
  assert.deepEqual(await subscription.redrive({ subject: 'n.3' }), { messages: 1, continues: false });
  assert.equal((await subscription.discard({ from: 1n, to: 2n })).messages, 2);
  assert.deepEqual(new Set(await drain(queue)), new Set([3, -7]));
  await assert.rejects(subscription.discard({}), ConfigError);
  const unset = [{ key: undefined }, { subject: undefined, from: 1n }];
  for (const none of [...unset, { key: '' }, { to: 0n }, { from: 0n }, { headers: {} }]) {
    await assert.rejects(subscription.discard({ ...none, all: true }), ConfigError);
    await assert.rejects(subscription.redrive(none), ConfigError);
    await assert.rejects(values(none), ConfigError);
  }
  await assertStats(queue, { parked: 1096 });
  await subscription.discard({ all: true });
  await untilStats(queue, { length: 0 });
});

test('a log is read from any start, without leases', async (t) => {
  const { client, queue } = await setUp(t);
  assert.deepEqual(await Array.fromAsync(queue.read()), []);
  await queue.publishMany(range(1100));
  assert.deepEqual(
    (await Array.fromAsync(queue.read())).map((it) => it.value),
    range(1100),
  );
  assert.deepEqual(await Array.fromAsync(queue.read('latest')), []);
  await client.queue(queue.name, text).publish('odd');
  const [last, odd] = await Array.fromAsync(queue.read(1100n));
  assert.deepEqual([last!.value, last!.missing, odd!.position], [1099, [], 1101n]);
  assert.throws(() => odd!.value, DecodeError);
  assert.equal((await Array.fromAsync(queue.read(odd!.publishedAt))).at(-1)!.position, 1101n);
  await assertStats(queue, { ready: 1101 });
  await assert.rejects(Array.fromAsync(client.queue('no-log').read()), UnknownQueueError);
});

test('a log names the positions that are gone', async (t) => {
  const { queue, warnings } = await setUp(t, { retain: { count: 2 } });
  for (const n of range(5)) await queue.publish(n); // retention removes whole batches
  await untilStats(queue, { length: 2 });
  const [first] = await Array.fromAsync(queue.read(1n));
  assert.deepEqual([first!.position, first!.missing], [4n, [[1n, 3n]]]);
  await Array.fromAsync(queue.read());
  assert.deepEqual(warnings, [`reading ${queue.name}: 3 of the positions 1 to 3 are no longer stored`]);
});

test('a follower waits for new messages until it is aborted or closed', async (t) => {
  const { client, queue } = await setUp(t);
  const abort = new AbortController();
  const reader = queue.read('earliest', { follow: true, signal: abort.signal });
  for (const n of range(2)) {
    const [next] = await Promise.all([reader.next(), queue.publish(n)]);
    assert.equal(next.value.value, n);
  }
  const aborted = assert.rejects(reader.next(), { name: 'AbortError' });
  abort.abort();
  await aborted;
  await Promise.all([
    assert.rejects(queue.read('latest', { follow: true }).next(), ClosedError),
    client.close(),
  ]);
});
