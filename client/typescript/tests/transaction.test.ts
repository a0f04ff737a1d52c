import assert from 'node:assert/strict';
import {
  bytes,
  ClosedError,
  DecodeError,
  EncodeError,
  PreconditionFailedError,
  text,
  UnknownMessageError,
} from '@quorate/client';
import { assertStats, connect, drain, range, setUp, test } from './support';

test('a transaction applies wholly or not at all, and once', async (t) => {
  const { client, queue } = await setUp(t);
  const key = queue.name;
  const version = await client.kv.put(key, 'old');
  await queue.publish(1);
  const delivery = await (await queue.consumer()).receive();
  const step = () => client.transaction().ack(delivery).publish(queue, 2).put(key, 'new');
  const unmet = { kind: 'requirement', index: 0, found: version };
  await assert.rejects(step().requireAbsent(key).commit(), { name: 'PreconditionFailedError', unmet });
  await assert.rejects(
    step()
      .requireVersion(key, 2n ** 64n - 1n)
      .commit(),
    /18446744073709551615/,
  );
  await assert.rejects(step().requireTail(queue, 0n).commit(), PreconditionFailedError);
  await assert.rejects(step().requireLengthBelow(queue, 1).commit(), PreconditionFailedError);
  const good = step().requireVersion(key, version).requireTail(queue, 1n).requireLengthBelow(queue, 2);
  const { published, versions } = await good.commit();
  assert.deepEqual(published, [{ queue: queue.name, position: 2n, duplicate: false }]);
  assert.deepEqual(await client.kv.get(key), {
    key,
    value: 'new',
    version: versions[0],
    expiresAt: undefined,
  });
  await assert.rejects(good.commit(), ClosedError);
  await assertStats(queue, { acknowledged: 1, length: 1 });
});

test('a transaction routes and cancels', async (t) => {
  const { client, queue } = await setUp(t, { routes: ['routed.>'] });
  await queue.publishMany([1, 2], { each: (n) => ({ id: `m${n}`, delay: 600_000 }) });
  await assert.rejects(client.transaction().cancel(queue, 'other').commit(), UnknownMessageError);
  const step = client
    .transaction()
    .cancel(queue, 1n)
    .cancel(queue, 'm2')
    .cancel(queue, 'other', { ifDelayed: true });
  await step.route('hi', { subject: 'routed.a', codec: text }).commit();
  assert.deepEqual(await drain(client.queue(queue.name, text)), ['hi']);
  await assertStats(queue, { length: 0 });
});

test('a transaction refuses bad steps, and objects of another client', async (t) => {
  const { queue } = await setUp(t);
  await queue.publish(1);
  const [delivery, step] = [await (await queue.consumer()).receive(), (await connect(t)).transaction()];
  assert.throws(() => step.ack(delivery), /same client/);
  assert.throws(() => step.publish(queue, 1), /same client/);
  assert.throws(() => step.requireVersion('k', 1 as never), /bigint/);
  assert.throws(() => step.put('k', NaN), EncodeError);
});

test('the KV reads, waits and deletes', async (t) => {
  const { kv } = await connect(t);
  assert.equal(await kv.wait('kv', { timeout: 10 }), undefined);
  const [created, version] = await Promise.all([
    kv.wait('kv', { codec: text }),
    kv.put('kv', 'plain', { codec: text, ttl: 600_000 }),
  ]);
  assert.deepEqual([created?.value, created?.version], ['plain', version]);
  assert.ok(created!.expiresAt! > new Date());
  const [odd, listed] = [await kv.get('kv'), await kv.list('kv').next()];
  assert.deepEqual([odd?.version, listed.value.key], [version, 'kv']);
  assert.throws(() => odd?.value, DecodeError);
  assert.deepEqual([...(await kv.getMany(['absent', 'kv'], { codec: bytes })).keys()], ['kv']);
  const [deleted] = await Promise.all([kv.wait('kv', { version }), kv.delete('kv')]);
  assert.equal(deleted, undefined);
});

test('a KV listing spans pages', async (t) => {
  const client = await connect(t);
  const steps = range(21).map(() => client.transaction());
  for (const n of range(1050)) steps[n % 21]!.put(`page/${1000 + n}`, n);
  await Promise.all(steps.map((step) => step.commit()));
  const values = [];
  for await (const { value } of client.kv.list('page/')) values.push(value);
  assert.deepEqual(values, range(1050));
});
