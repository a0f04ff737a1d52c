import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import {
  bytes,
  ClosedError,
  ConfigError,
  EncodeError,
  InvalidError,
  OverloadedError,
  ProducerFencedError,
  PublishError,
  QuorateError,
  text,
} from '@quorate/client';
import { assertStats, drain, endOfTick, range, setUp, spyOnCalls, test } from './support';

test('the publishes of a tick share calls, in order and with few in flight', async (t) => {
  const { client, queue } = await setUp(t);
  await queue.publish(-1);
  const calls = spyOnCalls(t, 'producer.publish');
  const pending = range(6000).map((n) => client.queue(queue.name).publish(n));
  await endOfTick();
  assert.deepEqual(calls(), Array(20).fill(256));
  assert.deepEqual(
    await Promise.all(pending),
    range(6000).map((n) => ({ position: BigInt(n + 2), duplicate: false })),
  );
  assert.deepEqual(await drain(queue), [-1, ...range(6000)]);
});

test('metadata arrives, and an id deduplicates', async (t) => {
  const { queue } = await setUp<string>(t, { priorities: true });
  const headers = { text: 'ü', raw: Buffer.of(255), ['__proto__']: '' };
  const sent = { id: 'a', key: Buffer.of(0, 200), subject: 'x.y', headers, priority: 3 };
  await queue.publish('🦀', { ...sent, ttl: 600_000 });
  assert.deepEqual(await queue.publish('', { id: 'a' }), { position: 1n, duplicate: true });
  await queue.publish('', { delay: 600_000 });
  await queue.publish('', { deliverAt: new Date(Date.now() + 600_000) });
  await assertStats(queue, { ready: 1, delayed: 2 });
  const got = await (await queue.consumer()).receive();
  const expected = { ...sent, value: '🦀', position: 1n, attempt: 1, contentType: 'application/json' };
  for (const [name, value] of Object.entries(expected)) assert.deepEqual(Reflect.get(got, name), value, name);
  assert.ok(Math.abs(+got.publishedAt - Date.now()) < 600_000);
  assert.match(inspect(got), /value: '🦀'/);
});

test('bad input fails alone', async (t) => {
  const { queue } = await setUp<unknown>(t);
  const values = [
    undefined,
    NaN,
    { a: [Infinity] },
    [undefined],
    '\ud800',
    { '\udc00': 1 },
    new Map(),
    () => 1,
  ];
  const options = [
    { dealy: 1 },
    { delay: NaN },
    { ttl: -1 },
    { key: 7 },
    { id: '\ud800' },
    { priority: 1.5 },
    { headers: new Map() },
    { deliverAt: new Date(NaN) },
    { signal: {} },
    new AbortController().signal,
    null,
  ];
  const good = [null, {}, '\\ud800'];
  await Promise.all([
    queue.publish(1),
    ...values.map((value) => assert.rejects(queue.publish(value), EncodeError)),
    ...options.map((option) => assert.rejects(queue.publish(0, option as never), ConfigError)),
    assert.rejects(queue.publish(0, { key: 'k'.repeat(2000) }), InvalidError),
    queue.publish(good),
  ]);
  assert.deepEqual(await drain(queue), [1, good]);
});

test('publishMany says which messages were stored', async (t) => {
  const { queue } = await setUp(t);
  const each = (n: number) => ({ key: 'k'.repeat(n) });
  await assert.rejects(queue.publishMany([1, NaN, 2000, 4], { each }), (error) => {
    assert.ok(error instanceof PublishError);
    const results = error.results.map((it) => (it instanceof QuorateError ? it.reason : it.position));
    assert.deepEqual(results, [1n, 'ENCODE', 'INVALID', 2n]);
    return !error.retryable;
  });
  await assert.rejects(queue.publishMany([5, -1], { each }), RangeError);
  assert.deepEqual(await queue.publishMany([]), []);
  assert.deepEqual(await drain(queue), [1, 4]);
});

test('a buffer can be reused at once, and a body can be empty', async (t) => {
  const { client, queue } = await setUp(t);
  const [raw, buffer] = [client.queue(queue.name, bytes), new Uint8Array(1)];
  await raw.publish(new Uint8Array());
  await Promise.all([1, 2].map((n) => raw.publish(buffer.fill(n))));
  assert.deepEqual(await drain(raw), [Buffer.of(), Buffer.of(1), Buffer.of(2)]);
});

test('a full buffer rejects publishes until it has room', async (t) => {
  const { client, queue } = await setUp(t);
  const [producer, abort] = [await client.queue(queue.name, bytes).producer(), new AbortController()];
  const filling = producer.publishMany(Array(32).fill(Buffer.alloc(8 << 20)), { signal: abort.signal });
  const refused = assert.rejects(producer.publish(Buffer.of(1)), OverloadedError);
  abort.abort();
  await Promise.all([refused, assert.rejects(filling, { name: 'AbortError' }), endOfTick()]);
  assert.equal((await producer.publish(Buffer.of(2))).position, 1n);
});

test('a named session resumes, fences and ends', async (t) => {
  const { queue } = await setUp(t);
  const open = () => queue.producer({ session: queue.name, ttl: 600_000, window: 2 });
  {
    await using first = await open();
    void first.publishMany([1, 2, 3]);
  }
  const [second, third] = [await open(), await open()];
  assert.deepEqual([second.session, second.lastSeq], [queue.name, 3n]);
  await assert.rejects(second.publish(4), QuorateError);
  await assert.rejects(second.close(), ProducerFencedError);
  await third.close();
  await assert.rejects(third.publish(4), ClosedError);
  assert.equal((await open()).lastSeq, 0n);
});

test('a client keeps a bounded number of idle producers', async (t) => {
  const { client, queue } = await setUp(t);
  const publish = (n: number) => client.queue(queue.name, { ...text, contentType: `text/${n}` }).publish('');
  await Promise.all(range(256).map(publish));
  const closes = spyOnCalls(t, 'producer.close');
  await publish(256);
  assert.equal(closes().length, 1);
  assert.equal((await publish(0)).position, 258n);
});
