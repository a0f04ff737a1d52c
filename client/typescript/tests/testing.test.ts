import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { connect as connectAmqp } from 'amqplib';
import { ClosedError, ConfigError, StaleLeaseError } from '@quorate/client';
import { TestCluster } from '@quorate/client/testing';
import { cluster as shared, root, run, scratch, serverOf } from './server';
import { assertStats, drain, eventually, test } from './support';

const DAY = 86_400_000;

const program = (code: string, env: object) =>
  run(
    process.execPath,
    ['-e', `const { TestCluster } = require('@quorate/client/testing'); ${code}`],
    root,
    env,
  );

test('a delayed message arrives after advance, and not before', async () => {
  await using cluster = await TestCluster.start();
  await using client = cluster.client();
  const queue = client.queue('q');
  await queue.create();
  await queue.publish(1, { delay: DAY });
  await cluster.advance(DAY - 3_600_000.5);
  await assertStats(queue, { delayed: 1, ready: 0 });
  await cluster.advance(3_600_000);
  await assertStats(queue, { delayed: 0 });
  assert.deepEqual(await drain(queue), [1]);
});

test('expireLeases refuses the old ack, and counts an attempt', async () => {
  await using cluster = await TestCluster.start();
  await using client = cluster.client();
  const queue = client.queue('q');
  await queue.create({ subscription: { lease: 3_600_000, backoff: [1, 1] } });
  await queue.publish(1);
  const consumer = await queue.consumer();
  const old = await consumer.receive();
  await cluster.expireLeases();
  await assert.rejects(old.ack(), StaleLeaseError);
  assert.equal((await consumer.receive()).attempt, 2);
});

test('a killed or partitioned leader is replaced, and confirmed messages stay', async () => {
  await using cluster = await TestCluster.start({ nodes: 3 });
  await using client = cluster.client();
  const queue = client.queue('q');
  await queue.create();
  await queue.publish(1);
  const killed = await cluster.killLeader();
  const second = await cluster.leader();
  assert.notEqual(second, killed);
  await cluster.partition(second);
  assert.notEqual(await cluster.leader(), second);
  await cluster.heal();
  // Without the healed node, the one that is left would be no majority.
  assert.notEqual(await cluster.killLeader(), await cluster.leader());
  assert.deepEqual(await drain(queue), [1]);
});

test('HTTP and AMQP reach the cluster, and a new namespace is empty', async () => {
  await using cluster = await TestCluster.start();
  const amqp = await connectAmqp(cluster.amqpUrl);
  await (await amqp.createChannel()).assertQueue('from-amqp');
  await amqp.close();
  assert.match(await (await fetch(`${cluster.httpUrl}/v1/queues`)).text(), /from-amqp/);
  await using client = cluster.client({ namespace: await cluster.createNamespace() });
  assert.deepEqual(await client.listQueues(), []);
});

test('invalid arguments are refused', async () => {
  const cluster = await shared();
  for (const nodes of [0, 10, 1.5]) await assert.rejects(TestCluster.start({ nodes }), ConfigError);
  for (const name of ['n2', '', 'n1 n1', 'n1\nheal'])
    await assert.rejects(cluster.partition(name), ConfigError);
  for (const by of [-1, NaN, Infinity]) await assert.rejects(cluster.advance(by), ConfigError);
  await assert.rejects(cluster.advance(101 * 365 * DAY), /at most 100 years/);
  await assert.rejects(
    program('TestCluster.start()', { QUORATE_BIN: `${scratch()}/none` }),
    /set QUORATE_BIN/,
  );
});

test('concurrent and aborted calls each take their own answer, also with fake timers', async (t) => {
  const [cluster, controller] = [await shared(), new AbortController()];
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const aborted = cluster.heal({ signal: controller.signal });
  const others = Promise.all([cluster.leader(), cluster.heal(), cluster.leader()]);
  controller.abort(new Error('enough'));
  t.mock.timers.tick(DAY);
  await assert.rejects(aborted, /enough/);
  assert.deepEqual(await others, ['n1', undefined, 'n1']);
});

test('calls fail once the server has ended', async () => {
  await using cluster = await TestCluster.start();
  serverOf(cluster).kill();
  await eventually(() => assert.rejects(cluster.leader(), /has ended/));
  await cluster.close();
  await assert.rejects(cluster.createNamespace(), ClosedError);
});

test('the data is deleted by close, or else when Node.js ends by itself', async () => {
  const TMPDIR = scratch();
  const count = `console.log(fs.readdirSync(os.tmpdir()).length)`;
  const code = `TestCluster.start().then(async (first) => {
    await TestCluster.start(); ${count}; await first.close(); ${count};
  })`;
  assert.equal(await program(code, { TMPDIR }), '2\n1\n');
  await eventually(() => assert.deepEqual(readdirSync(TMPDIR), []));
});
