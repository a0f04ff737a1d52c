// The cases of test_helpers_typescript.py, which names one of them and a database.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

const require = createRequire(`${process.env.RELAYS_WORK}/`);
const pg = require('pg');
const { bytes, Client, currentStep, inbox, json, outbox, text } = require('@quorate/client');

const TEXT = "Zoë 🍵 100% %s $1 ' \\";
const VALUE = { text: `${TEXT}\0`, numbers: [2n ** 63n - 1n, 1n - 2n ** 63n, 2n ** 64n - 1n] };

const [name, adminUrl, url, endpoints, namespace] = process.argv.slice(2);
const client = new Client({ endpoints, namespace });
const admin = new pg.Pool({ connectionString: adminUrl });
const pool = new pg.Pool({ connectionString: url });
const [sql, pooled] = [new pg.Client(url), await pool.connect()];
await sql.connect();
const [queue, workflow] = [client.queue('q'), client.workflow('w')];

const rows = async (query) => (await admin.query(query)).rows;
const refused = (call, message, name = 'ConfigError') => assert.rejects(call, { name, message });

async function until(look) {
  while (!(await look())) await sleep(20);
}

const relayed = () => until(async () => (await rows('SELECT FROM quorate_outbox')).length === 0);

async function transaction(connection, body, end = 'COMMIT') {
  await connection.query('BEGIN');
  const result = await body();
  await connection.query(end);
  return result;
}

const cases = {
  async commit_and_rollback() {
    await queue.create({ priorities: true });
    const options = { key: TEXT, subject: 'a.b', headers: { 'é%': TEXT }, priority: 3 };
    const values = [VALUE, `${TEXT}\0`, Uint8Array.of(0, 255), Uint8Array.of()];
    for (const [n, codec] of [json(), text, bytes, bytes].entries()) {
      const [typed, connection] = [client.queue('q', codec), n % 2 ? sql : pooled];
      const add = () => outbox.add(connection, typed, values[n], { ...options, id: `é${n}`, delay: 1 });
      await transaction(connection, add, 'ROLLBACK');
      await transaction(connection, add);
      await relayed();
      await typed.publish(values[n], options);
    }
    const found = [];
    for await (const { id, body, contentType, key, subject, headers, priority } of queue.read())
      found.push({ id, body, contentType, key, subject, headers, priority });
    assert.equal(found.length, 8);
    for (const n of values.keys()) assert.deepEqual(found[2 * n], { ...found[2 * n + 1], id: `é${n}` });
  },

  async start_and_signal() {
    const echo = client.workflow('w', async (run, value) => [
      value,
      await run.event('é%'),
      await run.event('é%'),
    ]);
    await echo.create();
    const run = await transaction(sql, async () => {
      const run = await outbox.start(sql, echo, VALUE, { key: TEXT });
      await outbox.signal(sql, echo, run, 'é%', VALUE, { signalId: 'once' });
      await outbox.signal(sql, echo, run, 'é%', 'repeated', { signalId: 'once' });
      await outbox.signal(sql, echo, run.id, 'é%');
      return run;
    });
    await relayed();
    echo.worker();
    assert.deepEqual(await echo.result(run), [VALUE, VALUE, null]);
  },

  async forgotten_await() {
    for (const end of ['ROLLBACK', 'COMMIT']) {
      await sql.query('BEGIN');
      const pending = [
        outbox.add(sql, queue, end, { delay: 1500 }),
        outbox.start(sql, workflow),
        outbox.signal(sql, workflow, 'r', 'e', 1),
        inbox.claim(sql, 'a'),
      ];
      await sql.query(end);
      assert.equal((await Promise.all(pending))[3], true);
    }
    assert.deepEqual(await rows('SELECT body, delay::text FROM quorate_outbox ORDER BY serial'), [
      { body: '"COMMIT"', delay: '00:00:01.5' },
      { body: 'null', delay: null },
      { body: '1', delay: null },
    ]);
  },

  async autocommit_and_pools() {
    await transaction(pooled, () => inbox.claim(pooled, 'earlier'));
    for (const connection of [sql, pooled, pool]) {
      const problem = connection === pool ? /not a Pool/ : /not in a transaction/;
      await refused(outbox.add(connection, queue, 1), problem);
      await refused(outbox.start(connection, workflow, 1), problem);
      await refused(outbox.signal(connection, workflow, 'r', 'e'), problem);
      await refused(inbox.claim(connection, 'a'), problem);
    }
    assert.deepEqual(await rows('SELECT FROM quorate_outbox'), []);
    assert.deepEqual(await rows('SELECT id FROM quorate_inbox'), [{ id: 'earlier' }]);
  },

  async invalid_arguments() {
    const unused = { query: () => assert.fail('a statement ran') };
    const [large, binary, bound] = ['x'.repeat(2 ** 20), Uint8Array.of(255), client.partition(1).queue('q')];
    for (const options of [{ ttl: 1 }, { deliverAt: new Date() }, { partition: 0 }])
      await refused(outbox.add(unused, queue, 1, options), /does not support/);
    for (const options of [{ key: binary }, { key: '\0' }, { id: '\0' }, { headers: { a: binary } }])
      await refused(outbox.add(unused, queue, 1, options), /without NUL/);
    await refused(outbox.add(unused, bound, 1), /bound to a partition/);
    await refused(outbox.add(unused, 'q', 1), /a Queue/);
    await refused(outbox.start(unused, queue, 1), /a Workflow/);
    await refused(outbox.start(unused, workflow, large), /limit/, 'EncodeError');
    await refused(outbox.signal(unused, workflow, 'r', 'e', large), /limit/, 'EncodeError');
    await refused(outbox.signal(unused, workflow, 'r', ''), /event/);
    for (const id of ['', undefined, null, '\0']) await refused(inbox.claim(unused, id), /id/);
    await transaction(sql, () => outbox.add(sql, bound, 1, { key: 'decides' }));
  },

  async concurrent_claims() {
    for (const end of ['COMMIT', 'ROLLBACK']) {
      await sql.query('BEGIN');
      assert.equal(await inbox.claim(sql, TEXT + end), true);
      const second = transaction(pooled, () => inbox.claim(pooled, TEXT + end));
      await until(async () => (await rows('SELECT FROM pg_locks WHERE NOT granted')).length > 0);
      await sql.query(end);
      assert.equal(await second, end === 'ROLLBACK');
    }
  },

  async claim_a_step() {
    const claim = () => transaction(sql, () => inbox.claim(sql, currentStep()).then(() => currentStep().id));
    const once = client.workflow('w', (run) => run.step('claim', claim));
    once.worker();
    const id = await once.result(await once.start());
    assert.deepEqual(await rows('SELECT id FROM quorate_inbox'), [{ id }]);
  },

  async claim_messages() {
    const claims = [];
    const claim = async (message) => claims.push(await transaction(sql, () => inbox.claim(sql, message)));
    const consumer = await queue.consumer();
    while (claims.length < 7) await claim(await consumer.receive());
    await consumer.close();
    queue.worker(async (job) => void (await claim(job)), { concurrency: 1 });
    await until(() => claims.length === 14);
    assert.deepEqual(claims, [...Array(7).fill(true), ...Array(7).fill(false)]);
  },
};

await cases[name]();
pooled.release();
await Promise.all([client.close(), sql.end(), pool.end(), admin.end()]);
