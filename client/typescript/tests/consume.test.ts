import assert from 'node:assert/strict';
import { bytes, ClosedError, json, NoLeaderError, StaleLeaseError, text } from '@quorate/client';
import { assertStats, block, internal, range, setUp, spyOnCalls, test } from './support';

test('each way to settle has its effect', async (t) => {
  const { queue } = await setUp(t);
  await queue.publishMany([1, 2]);
  const consumer = await queue.consumer({ prefetch: 1, name: 'test', sessionTimeout: 60_000 });
  const first = await consumer.receive();
  await first.extend();
  await first.release();
  await assert.rejects(first.ack(), StaleLeaseError);
  await assert.rejects(first.extend({ by: 1000 }), StaleLeaseError);
  const second = await consumer.receive();
  assert.deepEqual([second.value, second.attempt, second.token > first.token], [1, 1, true]);
  await second.snooze(600_000);
  await (await consumer.receive()).retry({ after: 1, reason: 'busy' });
  const retried = await consumer.receive();
  assert.deepEqual([retried.value, retried.attempt], [2, 2]);
  await retried.park('broken');
  await assertStats(queue, { parked: 1, ready: 0, leased: 0, length: 2 });
  assert.deepEqual(await queue.subscription().redrive(), { messages: 1, continues: false });
  await (await consumer.receive()).ack();
  await assertStats(queue, { acknowledged: 1 });
});

test('the acks of a tick share a call, and each has its own result', async (t) => {
  const { queue } = await setUp(t);
  await queue.publishMany(range(50));
  const held = [];
  for await (const batch of (await queue.consumer()).batches({ size: 20 })) {
    assert.ok(batch.length <= 20);
    if (held.push(...batch) === 50) break;
  }
  await held[7]!.park('stale');
  const calls = spyOnCalls(t, 'consumer.settle');
  const results = await Promise.allSettled([...held, held[0]!].map((it) => it.ack()));
  assert.deepEqual(calls(), [50, 1]);
  assert.deepEqual(
    range(51).filter((n) => results[n]!.status === 'rejected'),
    [7, 50],
  );
  await assertStats(queue, { acknowledged: 49 });
});

test('nothing overtakes a retry that is not awaited', async (t) => {
  const { queue } = await setUp(t, { subscription: { order: 'total' } });
  await queue.publishMany([1, 2, 3]);
  const calls = spyOnCalls(t, 'consumer.settle');
  const seen = [];
  for await (const delivery of await queue.consumer()) {
    if (seen.push(delivery.value) === 4) break;
    if (seen.length === 2) {
      void delivery.retry({ after: 20 });
      assert.deepEqual(calls(), [1, 1]);
    } else void delivery.ack();
  }
  assert.deepEqual(seen, [1, 2, 2, 3]);
});

test('an undecodable message can be settled, and iteration goes on', async (t) => {
  const { client, queue } = await setUp(t);
  await client.queue(queue.name, text).publish('1');
  await client.queue(queue.name, bytes).publishMany([Buffer.from('{'), Buffer.of(34, 255, 34)]);
  await queue.publish(-1);
  await client.queue(queue.name, { ...text, contentType: 'application/x+JSON; v=1' }).publish('5');
  const positive = json((value) =>
    typeof value === 'number' && value > 0 ? value : assert.fail('not positive'),
  );
  const problems = [/content type/, /JSON/, /UTF-8/, /not positive/];
  for await (const delivery of await client.queue(queue.name, positive).consumer()) {
    if (problems.length === 0) {
      assert.equal(delivery.value satisfies number, 5);
      break;
    }
    assert.throws(() => delivery.value, { name: 'DecodeError', message: problems.shift() });
    await delivery.park('undecodable');
  }
  await assertStats(queue, { parked: 4 });
});

test('closing sends pending acks, releases the rest and ends iteration', async (t) => {
  const { queue } = await setUp(t);
  await queue.publishMany([1, 2]);
  const consumer = await queue.consumer();
  const [first, second] = await Promise.all([consumer.receive(), consumer.receive()]);
  const [next] = await Promise.all([consumer.messages().next(), first.ack(), consumer.close()]);
  assert.equal(next.done, true);
  await assertStats(queue, { acknowledged: 1, ready: 1, consumers: 0 });
  await assert.rejects(second.ack(), ClosedError);
  await assert.rejects(consumer.receive(), ClosedError);
});

test('loops that never have to wait let the event loop run', async (t) => {
  const { queue } = await setUp(t, { subscription: { autoAck: true } });
  await queue.publishMany(range(21));
  const consumer = await queue.consumer();
  const first = await consumer.receive();
  for (const step of [() => consumer.receive(), () => first.ack()]) {
    let hasRun = false;
    setImmediate(() => (hasRun = true));
    for (let n = 0; n < 20; n++) await step().then(() => block(1));
    assert.ok(hasRun);
  }
});

test('receive reports an outage, and iteration waits through it', async (t) => {
  const { queue, warnings } = await setUp(t);
  await queue.publish(1);
  const consumer = await queue.consumer();
  // An idle consumer takes ten seconds to notice a paused server.
  const outage = () => assert.fail(new NoLeaderError('no leader'));
  t.mock.method(internal('engine').Engine.prototype, 'callNow', outage, { times: 2 });
  await assert.rejects(consumer.receive(), NoLeaderError);
  assert.equal((await consumer.messages().next()).value.value, 1);
  assert.match(warnings.join(), /no leader/);
});
