import assert from 'node:assert/strict';
import { ConfigError, EncodeError, InvalidError, text } from '@quorate/client';
import { assertStats, drain, range, setUp, test, untilStats } from './support';

test('a fan-in fires once, when all its children are done', async (t) => {
  const [{ client, queue }, { queue: other }] = [await setUp(t), await setUp(t)];
  const done = client.queue(other.name, text);
  queue.worker((job) => job.transaction().fanIn(queue.name, job.value, 10, done, 'all'));
  await queue.publishMany([...range(9), 0]);
  await untilStats(queue, { acknowledged: 10, failed: 0 });
  await assertStats(done, { length: 0 });
  await queue.publishMany([9, 9]);
  await untilStats(queue, { acknowledged: 12, failed: 0 });
  assert.deepEqual(await drain(done), ['all']);
  for (const index of [-1, 0.5, 10]) {
    assert.throws(() => client.transaction().fanIn('a', index, 10, done, ''), ConfigError);
  }
});

test('a waiter gets its event or its timeout, once', async (t) => {
  const { client, queue } = await setUp<string>(t);
  const consumer = await queue.consumer();
  const wait = (name: string, timeout: number) =>
    client
      .transaction()
      .waitForEvent(queue.name + name, timeout, queue, name)
      .commit();
  const signal = (name: string, event: unknown) =>
    client
      .transaction()
      .signal(queue.name + name, event)
      .commit();
  async function next() {
    const delivery = await consumer.receive();
    await delivery.ack();
    return [delivery.value, delivery.event, delivery.timedOut];
  }
  await wait('in time', 600_000);
  await signal('in time', { by: 'Müller' });
  assert.deepEqual(await next(), ['in time', { by: 'Müller' }, false]);
  await signal('early', null);
  await wait('early', 600_000);
  assert.deepEqual(await next(), ['early', null, false]);
  await wait('late', 1);
  assert.deepEqual(await next(), ['late', undefined, true]);
  await Promise.all([signal('late', 1), signal('in time', 2)]);
  await assertStats(queue, { length: 0 });
  await assert.rejects(wait('early', 1), ConfigError);
  const withId = client.transaction().waitForEvent('own', 1, queue, 'own', { id: 'mine' } as never);
  await assert.rejects(withId.commit(), { reason: 'CONFIG', message: /an id of its own/ });
  assert.throws(() => signal('large', 'a'.repeat(4095)), EncodeError);
});

test('schedules publish, and are listed and deleted', async (t) => {
  const { client, queue } = await setUp<string>(t);
  const [{ schedules }, lines, { name }] = [client, client.queue(queue.name, text), queue];
  const listed = async () => (await schedules.list({ codec: text })).find((it) => it.name === name);
  const options = { timeZone: 'Europe/Berlin', skipMissed: true, key: 'k', headers: { a: 'b' } };
  const put = await schedules.put(name, '* * * * * *', lines, 'tick', options);
  assert.deepEqual(put, {
    ...put,
    cron: '* * * * * *',
    timeZone: 'Europe/Berlin',
    skipMissed: true,
    queue: name,
  });
  assert.ok(put.next instanceof Date);
  const { value, key, headers } = await (await lines.consumer()).receive();
  assert.deepEqual([value, key, headers.a, headers['quorate-schedule']], ['tick', 'k', 'b', name]);
  const { message, last, problem } = (await listed())!;
  assert.deepEqual(
    [message.value, message.key, last instanceof Date, problem],
    ['tick', 'k', true, undefined],
  );
  await queue.delete();
  assert.match((await listed())!.problem!, /queue/);
  await schedules.delete(name);
  assert.equal(await listed(), undefined);
  await assert.rejects(schedules.put(name, 'often', lines, ''), InvalidError);
  await assert.rejects(schedules.put(name, '* * * * *', lines, '', { id: 'a' } as never), ConfigError);
});

test('a commit reports its outcomes, and an incomplete fan-in times out', async (t) => {
  const { client, queue } = await setUp<string>(t);
  const name = queue.name;
  await queue.publish('plain');
  const steps = client.transaction().fanIn(name, 0, 2, queue, 'done');
  const { outcomes } = await steps.fanInTimeout(name, 2, 10, queue, 'incomplete').commit();
  assert.deepEqual(outcomes, ['kept', 'kept']);
  const consumer = await queue.consumer();
  for (const value of ['plain', 'incomplete']) {
    const delivery = await consumer.receive();
    assert.deepEqual([delivery.value, delivery.timedOut], [value, value === 'incomplete']);
  }
  const late = await client.transaction().fanIn(name, 1, 2, queue, 'done').commit();
  assert.deepEqual(late.outcomes, ['late']);
});
