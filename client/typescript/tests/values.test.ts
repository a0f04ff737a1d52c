import assert from 'node:assert/strict';
import fc from 'fast-check';
import { bytes, DecodeError, EncodeError, json, type Queue, text } from '@quorate/client';
import { drain, setUp, test } from './support';

const codec = json();
const read = (body: string) => codec.decode(Buffer.from(body));
const roundTrip = (value: unknown) => read(codec.encode(value) as string);

/** Puts a value somewhere inside arrays and objects. */
function nested(leaf: fc.Arbitrary<unknown>): fc.Arbitrary<unknown> {
  const levels = fc.array(fc.option(fc.string({ unit: 'grapheme' })), { maxLength: 4 });
  return fc
    .tuple(leaf, levels)
    .map(([value, keys]) =>
      keys.reduce((inner, key) => (key === null ? [1, inner] : { [key]: inner }), value),
    );
}

const exact = fc.oneof(
  fc.double({ noNaN: true, noDefaultInfinity: true }).map((n) => n + 0), // -0 is written as 0
  fc.bigInt({ min: 2n ** 53n, max: 2n ** 64n }).map(Number),
  fc
    .bigInt({ min: 2n ** 53n })
    .filter((n) => BigInt(Number(n)) !== n)
    .chain((n) => fc.constantFrom(n, -n)),
  fc.maxSafeInteger(),
  fc.string({ unit: 'binary' }),
  fc.constantFrom(null, true, '\\', '": 12345678901234567890, "', '\\ud800', ' 1e999'),
);
const good = nested(fc.oneof(exact, fc.array(exact)));

class Hidden {
  readonly #cents = 1;
  get cents() {
    return this.#cents;
  }
}
const cycle: unknown[] = [];
cycle.push(cycle, cycle);
const lossy = [
  ...[NaN, Infinity, -Infinity, new Date(NaN), [undefined], Array(1), '\ud800', { '\udc00': 1 }, cycle],
  ...[new Map([[1, 2]]), new Set([1]), new WeakMap(), /a/, new Error('a'), Promise.resolve(), Object(NaN)],
  ...[Uint8Array.of(1), new ArrayBuffer(1), new URLSearchParams('a=1'), Symbol(), () => 1, new Hidden()],
  { toJSON: () => NaN },
];
const bad = nested(fc.constantFrom<unknown>(...lossy));

test('JSON gives a value back equal, or refuses it', async () => {
  const isKept = fc.property(good, (value) => assert.deepEqual(roundTrip(value), value));
  const isRefused = fc.property(bad, (value) => assert.throws(() => codec.encode(value)));
  for (const property of [isKept, isRefused]) await fc.assert(property, { numRuns: 1000 });
});

test('a large whole number is written as its exact digits, which integer fields accept', async () => {
  const nanoseconds = 1_798_765_432_123 * 1e6;
  assert.equal(
    codec.encode([nanoseconds, -1e18, 1e21]),
    `[${BigInt(nanoseconds)},-1000000000000000000,1e+21]`,
  );
  const isExact = fc.property(fc.bigInt({ min: -(2n ** 69n), max: 2n ** 69n }).map(Number), (n) => {
    assert.equal(codec.encode(n), String(BigInt(n)));
    assert.equal(roundTrip(n), n);
  });
  await fc.assert(isExact, { numRuns: 1000 });
});

test('JSON keeps the usual conversions', () => {
  class Order {
    id = 5n;
    total = () => 1;
  }
  const value = { at: new Date(0), absent: undefined, order: new Order(), url: new URL('a:b') };
  assert.deepEqual(roundTrip(value), { at: '1970-01-01T00:00:00.000Z', order: { id: 5 }, url: 'a:b' });
});

test("another program's number is read exactly, or not at all", async () => {
  assert.deepEqual(read('[9007199254740991,\n-9007199254740993]'), [2 ** 53 - 1, -(2n ** 53n) - 1n]);
  assert.deepEqual(read(`[${2n ** 53n},${-(2n ** 63n)},${10n ** 22n}]`), [2 ** 53, -(2 ** 63), 1e22]);
  assert.equal(read(String(10n ** 400n)), 10n ** 400n);
  assert.deepEqual(read('[0.10000000000000001,1.50000000000000000000,0e999,1E3]'), [0.1, 1.5, 0, 1000]);
  for (const body of ['1e400', '-1e-400', '9007199254740993.0', '{"a":12345678901234567.89}']) {
    assert.throws(() => read(body), /would round/, body);
  }
  const printed = fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), (n) => {
    assert.equal(read(n.toExponential(16)), n + 0);
  });
  await fc.assert(printed, { numRuns: 1000 });
});

test('a deeply nested body with a long number is read', () => {
  const depth = 20_000;
  let value = read(`${'['.repeat(depth)}0.10000000000000001${']'.repeat(depth)}`);
  for (let n = 0; n < depth; n++) [value] = value as unknown[];
  assert.equal(value, 0.1);
});

test('every write path keeps or refuses a value', async (t) => {
  const { client, queue } = await setUp<unknown>(t, { routes: ['values.>'] });
  const [{ queue: echo }, producer] = [await setUp<unknown>(t), await queue.producer()];
  const values = await fc.sample(good, { numRuns: 50 });
  const writes: ((value: unknown) => Promise<unknown>)[] = [
    (value) => queue.publish(value),
    (value) => queue.publishMany([value]),
    (value) => producer.publish(value),
    async (value) => client.transaction().publish(queue, value).commit(),
    async (value) => client.transaction().route(value, { subject: 'values.a' }).commit(),
    (value) => client.kv.put(queue.name, value),
  ];
  echo.worker((job) => {
    for (const value of lossy) assert.throws(() => job.reply(value), EncodeError);
    return job.reply(job.value);
  });
  for (const write of [...writes, (value: unknown) => echo.request(value)]) {
    for (const value of lossy) await assert.rejects(write(value), { reason: 'ENCODE' });
  }
  for (const write of writes) await write(values);
  assert.deepEqual(await drain(queue), Array(5).fill(values));
  assert.deepEqual((await client.kv.get(queue.name))?.value, values);
  assert.deepEqual(await echo.request(values), values);
});

test('results, progress, events, continuations and schedules keep or refuse a value', async (t) => {
  const { client, queue, warnings } = await setUp<unknown>(t, { subscription: { keepStatus: 60_000 } });
  const next = client.queue((await setUp(t)).queue.name);
  const samples = await fc.sample(good, { numRuns: 20 });
  const values = samples.filter((it) => Buffer.byteLength(codec.encode(it)) <= 1024);
  const name = (n: number) => `${queue.name}-${n}`;
  const schedule = (value: unknown) => client.schedules.put(queue.name, '0 0 29 2 *', next, value);
  for (const value of lossy) {
    assert.throws(() => client.transaction().signal('a', value), EncodeError);
    assert.throws(() => client.transaction().fanIn('a', 0, 1, next, value), EncodeError);
    assert.throws(() => client.transaction().waitForEvent('a', 1, next, value), EncodeError);
    await assert.rejects(schedule(value), EncodeError);
  }
  queue.worker(async (job) => {
    if (job.id === 'lossy') {
      for (const value of lossy) {
        assert.throws(() => job.result(value), EncodeError);
        await assert.rejects(job.progress(value), EncodeError);
      }
      return 'refused';
    }
    await job.progress(job.value);
    assert.deepEqual((await queue.status(job.id!))?.progress, job.value);
    return job.position % 2n ? job.value : job.result(job.value);
  });
  await queue.publish(0, { id: 'lossy' });
  await queue.publishMany(values, { each: (_, n) => ({ id: name(n) }) });
  assert.equal((await queue.wait('lossy', 30_000))?.result, 'refused');
  for (const [n, value] of values.entries()) {
    assert.deepEqual((await queue.wait(name(n), 30_000))?.result, value);
  }
  const [waits, signals] = [client.transaction().fanIn(queue.name, 0, 1, next, values), client.transaction()];
  for (const [n, value] of values.entries()) {
    waits.waitForEvent(name(n), 600_000, next, value);
    signals.signal(name(n), value);
  }
  await waits.commit();
  await signals.commit();
  const consumer = await next.consumer();
  assert.deepEqual((await consumer.receive()).value, values);
  for (let n = 0; n < values.length; n++) {
    const { id, value, event, timedOut } = await consumer.receive();
    const sent = values[Number(id!.split('-').at(-1))];
    assert.deepEqual([value, event, timedOut], [sent, sent, false]);
  }
  await schedule(values);
  assert.deepEqual(
    (await client.schedules.list()).find((it) => it.name === queue.name)?.message.value,
    values,
  );
  assert.deepEqual(warnings, []);
});

test('a validator checks a write as its reader will see it', async (t) => {
  const { client, queue } = await setUp(t);
  const toDate = (it: unknown) => (typeof it === 'string' ? new Date(it) : assert.fail('not a date'));
  const dates = client.queue(queue.name, json(toDate));
  await assert.rejects(dates.publish(7 as never), { name: 'EncodeError', message: /not a date/ });
  await dates.publish(new Date(7));
  assert.deepEqual(await drain(dates), [new Date(7)]);
});

test('every codec tries the bodies of curl, and text reads a JSON string', async (t) => {
  const { client, queue } = await setUp<unknown>(t);
  const form = client.queue(queue.name, { ...bytes, contentType: 'application/x-www-form-urlencoded' });
  const lines = client.queue(queue.name, text);
  const readers: [Queue<unknown>, unknown][] = [
    [queue, { id: 7 }],
    [lines, '{"id":7}'],
  ];
  for (const [reader, expected] of readers) {
    await form.publish(Buffer.from('{"id":7}'));
    assert.deepEqual(await drain(reader), [expected]);
  }
  await queue.publishMany(['hello', 7]);
  const consumer = await lines.consumer();
  assert.equal((await consumer.receive()).value, 'hello');
  const number = await consumer.receive();
  assert.throws(() => number.value, DecodeError);
});

test('results can be given to JSON.stringify, and written', async (t) => {
  const { client, queue } = await setUp(t);
  const printed = (value: unknown) => JSON.parse(JSON.stringify(value));
  const receipt = await queue.publish(1);
  assert.deepEqual(printed(receipt), { position: '1', duplicate: false });
  assert.deepEqual(roundTrip([receipt]), [{ position: 1, duplicate: false }]);
  const done = await client.transaction().publish(queue, 2).put(queue.name, 1).commit();
  assert.equal(printed(done).published[0].position, '2');
  assert.equal(printed(await client.kv.get(queue.name)).version, printed(done).versions[0]);
  assert.equal(printed(await queue.stats()).lastPosition, '2');
});
