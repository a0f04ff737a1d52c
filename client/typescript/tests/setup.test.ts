import assert from 'node:assert/strict';
import {
  Client,
  ConfigError,
  QueueExistsError,
  QueueFullError,
  UnknownNamespaceError,
  UnknownQueueError,
  UnknownSubscriptionError,
} from '@quorate/client';
import { root } from './server';
import { connect, setUp, test, untilStats } from './support';

test('queues are created, limited, purged and deleted', async (t) => {
  const settings = {
    maxLength: 1,
    maxBytes: 9999,
    onFull: 'reject',
    ttl: 600_000,
    traceBytes: 65_536,
  } as const;
  const { client, queue } = await setUp(t, settings);
  assert.equal(await queue.create(settings), false);
  await assert.rejects(queue.create(), QueueExistsError);
  await assert.rejects(queue.create({ subscription: { leas: 1 } } as never), /"leas" in subscription/);
  assert.ok((await client.listQueues()).includes(queue.name));
  await queue.publish(1);
  await assert.rejects(queue.publish(2), QueueFullError);
  await queue.purge();
  await untilStats(queue, { length: 0, lastPosition: 1n });
  await queue.delete();
  const unknown = { reason: 'UNKNOWN_QUEUE', retryable: false, action: /./, details: { queue: queue.name } };
  await assert.rejects(queue.stats(), unknown);
  await assert.rejects(queue.publish(3), UnknownQueueError);
  assert.equal(await queue.create(), true);
  assert.equal((await queue.publish(4)).position, 2n);
  await assert.rejects(
    (await connect(t, { namespace: 'nowhere' })).queue('q').publish(1),
    UnknownNamespaceError,
  );
});

test('subscriptions filter, pause, seek and forward', async (t) => {
  const { queue } = await setUp(t, { retain: { untilDone: true, age: 600_000, count: 99, bytes: 99_999 } });
  const { queue: dead } = await setUp(t);
  await queue.publishMany([1, 2, 3], { each: (n) => ({ headers: { odd: Buffer.of(n % 2) } }) });
  const audit = queue.subscription('audit');
  await audit.create({
    start: 2n,
    filter: { headers: { odd: Buffer.of(1) } },
    forward: { parked: dead.name },
    order: 'key',
    perKeyInflight: 2,
    jitterPercent: 0,
    maxAttempts: 3,
    onExhausted: 'park_key',
    maxDeaths: 4,
    maxLag: 9,
    onLag: 'drop_oldest',
  });
  assert.deepEqual((await queue.listSubscriptions()).sort(), ['audit', 'default']);
  await audit.pause();
  const consumer = await queue.consumer({ subscription: 'audit' });
  await assert.rejects(consumer.receive({ signal: AbortSignal.timeout(100) }), { name: 'TimeoutError' });
  await audit.resume();
  await (await consumer.receive()).park('forward it');
  await consumer.close();
  assert.equal((await (await dead.consumer()).receive()).value, 3);
  assert.deepEqual([await audit.seek('latest'), await audit.seek(new Date(1000))], [4n, 1n]);
  await audit.delete();
  await assert.rejects(audit.stats(), UnknownSubscriptionError);
});

test('invalid client options are refused', () => {
  for (const options of [
    { endpoint: 'x' },
    { timeout: NaN },
    { user: 'ada' },
    { caCert: `${root}/none` },
    'url',
  ]) {
    assert.throws(() => new Client(options as never), ConfigError);
  }
});
