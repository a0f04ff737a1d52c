import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { type CallOptions, StaleLeaseError } from '@quorate/client';
import {
  assertStats,
  drain,
  eventually,
  internal,
  range,
  setUp,
  test,
  untilStats,
  whilePaused,
} from './support';

test('every waiting call can be aborted, before or while it waits', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { lease: 600_000 } });
  await queue.publishMany(range(6));
  const [consumer, producer, sub] = [
    await queue.consumer(),
    await queue.producer(),
    queue.subscription('other'),
  ];
  const held = await Promise.all(range(6).map(() => consumer.receive()));
  const calls = (options: CallOptions) => [
    queue.create(options),
    queue.stats(options),
    queue.purge(options),
    queue.listSubscriptions(options),
    queue.publish(1, options),
    queue.publishMany([1], options),
    queue.request(1, options),
    queue.producer(options),
    queue.consumer(options),
    producer.publish(1, options),
    ...(['create', 'delete', 'pause', 'resume', 'redrive'] as const).map((name) => sub[name](options)),
    sub.seek(1n, options),
    consumer.receive(options),
    consumer.messages(options).next(),
    consumer.batches(options).next(),
    ...(['ack', 'retry', 'release', 'extend'] as const).map((name, n) => held[n]![name](options)),
    held[4]!.park('x', options),
    held[5]!.snooze(1, options),
    client.queue('missing').delete(options),
    client.listQueues(options),
    ...(['get', 'wait', 'delete'] as const).map((name) => client.kv[name]('aborted', options)),
    client.kv.put('aborted', 1, options),
    client.kv.list('', options).next(),
  ];
  const reason = new Error('enough');
  const allAborted = (pending: Promise<unknown>[]) =>
    Promise.all(pending.map((call) => assert.rejects(call, reason)));
  await allAborted(calls({ signal: AbortSignal.abort(reason) }));
  await assertStats(queue, { leased: 6, lastPosition: 6n, consumers: 1 });
  await whilePaused(async () => {
    const abort = new AbortController();
    const pending = allAborted(calls({ signal: abort.signal }));
    await sleep(20);
    assert.equal(getEventListeners(abort.signal, 'abort').length, 1);
    abort.abort(reason);
    await pending;
    assert.deepEqual(getEventListeners(abort.signal, 'abort'), []);
  });
});

test('calls that end leave no listener', async (t) => {
  const { client, queue } = await setUp(t);
  const { signal } = new AbortController();
  const consumer = await queue.consumer({ signal });
  const [delivery] = await Promise.all([consumer.receive({ signal }), queue.publish(1, { signal })]);
  await delivery.ack({ signal });
  await assert.rejects(delivery.ack({ signal }), StaleLeaseError);
  await client.close({ signal });
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
});

test('aborted receives lose nothing', async (t) => {
  const { queue } = await setUp(t, { subscription: { lease: 3_600_000 } });
  const consumer = await queue.consumer();
  let aborts = 0;
  for (const n of range(40)) {
    const [abort, published] = [new AbortController(), queue.publish(n)];
    if (n % 2) await published.then(() => sleep(5));
    const received = consumer.receive({ signal: abort.signal }).catch(() => void aborts++);
    if (n % 4 === 0) await published;
    for (let step = 0; step < n % 5; step++) await Promise.resolve();
    abort.abort();
    assert.equal(((await received) ?? (await consumer.receive())).value, n);
  }
  assert.ok(aborts > 0);
});

test('an aborted attach gives its messages back', async (t) => {
  const { queue } = await setUp(t, { subscription: { lease: 3_600_000 } });
  await queue.publish(1);
  const abort = new AbortController();
  const { mock } = t.mock.method(internal('consumer').Consumer.prototype, 'close');
  const attaching = queue.consumer({ signal: abort.signal, sessionTimeout: 3_600_000 });
  abort.abort();
  await assert.rejects(attaching, { name: 'AbortError' });
  await eventually(() => assert.equal(mock.callCount(), 1));
  await untilStats(queue, { consumers: 0, ready: 1 });
});

test('a publish that is aborted before it is sent is withdrawn alone', async (t) => {
  const { queue } = await setUp(t);
  const abort = new AbortController();
  const pending = [queue.publish(1), queue.publish(2, { signal: abort.signal }), queue.publish(3)];
  abort.abort();
  await Promise.allSettled(pending);
  assert.deepEqual(await drain(queue), [1, 3]);
});
