import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  Client,
  ConfigError,
  type Job,
  QueueExistsError,
  QueueFullError,
  UnknownNamespaceError,
  UnknownQueueError,
  UnknownSubscriptionError,
} from '@quorate/client';
import { cluster, endpoints, quorate, root, run } from './server';
import { assertStats, connect, setUp, test, untilStats } from './support';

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

test('an update changes only what it names, and null restores the default', async (t) => {
  const subscription = { maxAttempts: 3, lease: 9000, filter: { headers: { a: Buffer.of(255) } } };
  const { queue } = await setUp(t, { maxLength: 1, ttl: 600_000, subscription });
  await queue.update({ maxLength: 2, ttl: undefined, subscription: { maxAttempts: 4 } });
  const changed = { ...subscription, maxAttempts: 4 };
  assert.equal(await queue.create({ maxLength: 2, ttl: 600_000, subscription: changed }), false);
  await queue.update({ ttl: null });
  await queue.subscription().update({ lease: null, filter: { subject: 'a', headers: { b: 'c' } } });
  const filter = { subject: 'a', headers: { b: 'c' } };
  assert.equal(await queue.create({ maxLength: 2, subscription: { maxAttempts: 4, filter } }), false);
  await assert.rejects(queue.update({ maxLenght: 1 } as never), ConfigError);
  await assert.rejects(queue.update({ subscription: null } as never), ConfigError);
  await assert.rejects(queue.subscription('none').update({ lease: 5000 }), UnknownSubscriptionError);
});

test('settings are read in the form that sets them', async (t) => {
  const filter = { headers: { a: Buffer.of(255), b: 'c' } };
  const subscription = { backoff: [1000, 2000], filter, rate: 9, ratePeriod: 60_000 } as const;
  const { queue } = await setUp(t, { ttl: 60_000, maxLength: 5, subscription });
  const found = await queue.settings();
  assert.deepEqual(found, {
    ...found,
    ttl: 60_000,
    maxLength: 5,
    subscription: { ...found.subscription, ...subscription },
  });
  assert.ok(!('maxBytes' in found || 'keepStatus' in found.subscription));
  assert.equal(await queue.create(found), false);
  await queue.subscription('copy').create(found.subscription);
  assert.deepEqual(await queue.subscription('copy').settings(), found.subscription);
  await assert.rejects(queue.subscription('none').settings(), UnknownSubscriptionError);
});

test('a rate without a period is per second', async (t) => {
  const { queue } = await setUp(t);
  const subscription = queue.subscription();
  for (const update of [
    () => subscription.update({ rate: 5 }),
    () => queue.update({ subscription: { rate: 5 } }),
  ]) {
    await subscription.update({ rate: 9, ratePeriod: 60_000 });
    await subscription.update({ maxAttempts: 2 });
    assert.equal((await subscription.settings()).ratePeriod, 60_000);
    await update();
    assert.equal((await subscription.settings()).ratePeriod, 1000);
  }
});

test('invalid limits create nothing', async (t) => {
  const { client, queue } = await setUp(t);
  const subscription = { rate: 1, limitPer: 'tenant', order: 'total' } as const;
  await assert.rejects(client.queue('invalid-limits').create({ subscription }), ConfigError);
  await assert.rejects(queue.subscription('other').create(subscription), ConfigError);
  assert.ok(!(await client.listQueues()).includes('invalid-limits'));
  assert.deepEqual(await queue.listSubscriptions(), ['default']);
});

test('a message names its queue and subscription', async (t) => {
  const { queue } = await setUp(t);
  await queue.subscription('audit').create();
  await queue.publish(1);
  for (const subscription of [undefined, 'audit']) {
    const consumer = await queue.consumer({ subscription });
    const delivery = await consumer.receive();
    await consumer.close();
    const job = await new Promise<Job<number>>((resolve) => queue.worker(resolve, { subscription }));
    for (const it of [delivery, job])
      assert.deepEqual([it.queue, it.subscription], [queue.name, subscription ?? 'default']);
  }
});

test('limits hold across consumers, for each tenant', async (t) => {
  const { queue } = await setUp<string>(t, { subscription: { maxConcurrency: 1, limitPer: 'tenant' } });
  const hourly = queue.subscription('hourly');
  await hourly.create({ rate: 1, ratePeriod: 3_600_000, burst: 3 });
  await queue.publishMany(['a', 'a', 'a', 'b', 'b'], { each: (tenant) => ({ headers: { tenant } }) });
  for (const subscription of ['default', 'default', 'hourly', 'hourly'])
    await queue.consumer({ subscription });
  await Promise.all([untilStats(queue, { leased: 2 }), untilStats(hourly, { leased: 3 })]);
  await sleep(100);
  await Promise.all([assertStats(queue, { leased: 2 }), assertStats(hourly, { leased: 3 })]);
  await queue.update({ subscription: { maxConcurrency: 2 } });
  await hourly.update({ rate: null });
  await Promise.all([untilStats(queue, { leased: 4 }), untilStats(hourly, { leased: 5 })]);
});

test('QUORATE_NAMESPACE applies unless the options name a namespace or a cluster', async (t) => {
  const env = { QUORATE_ENDPOINT: await endpoints() };
  await run(quorate, ['namespace', 'create', 'staging'], root, env);
  const program = `
    import { Client } from '@quorate/client';
    await new Client().queue('env-implied').create();
    await new Client({ namespace: 'default' }).queue('env-named').create();
    await new Client({ endpoints: process.env.QUORATE_ENDPOINT }).queue('env-elsewhere').create();`;
  await run(process.execPath, ['--input-type=module', '-e', program], root, {
    ...env,
    QUORATE_NAMESPACE: 'staging',
  });
  assert.deepEqual(await (await connect(t, { namespace: 'staging' })).listQueues(), ['env-implied']);
  const inDefault = (await (await connect(t)).listQueues()).filter((name) => name.startsWith('env-'));
  assert.deepEqual(inDefault.sort(), ['env-elsewhere', 'env-named']);
});

test('a client that is given the HTTP port says so', async (t) => {
  const client = await connect(t, { endpoints: (await cluster()).httpUrl, timeout: 2000 });
  await assert.rejects(client.listQueues(), /is it the HTTP port\?/);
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

test('compression is set, and kept by other updates', async (t) => {
  const { queue } = await setUp<string>(t, { compression: 'zstd' });
  await queue.update({ maxLength: 9 });
  assert.equal((await queue.settings()).compression, 'zstd');
  await queue.publish('all work and no play '.repeat(500));
  const { bytes, storedBytes } = await queue.stats();
  assert.ok(storedBytes > 0 && storedBytes < bytes / 10);
});
