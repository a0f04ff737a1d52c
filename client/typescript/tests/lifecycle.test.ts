import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client, ClosedError, OutcomeUnknownError, QuorateError } from '@quorate/client';
import { cluster, node } from './server';
import { assertStats, connect, eventually, gate, range, setUp, test, whilePaused } from './support';

test('closing stops workers, flushes producers and detaches consumers', async (t) => {
  const [{ queue: jobs }, { queue: out }, client] = [await setUp(t), await setUp(t), await connect(t)];
  const [started, finish, queue] = [gate(), gate(), client.queue(out.name)];
  await jobs.publish(1);
  await queue.consumer();
  client.queue(jobs.name).worker(async () => {
    started.open();
    await finish.opened;
    void queue.publishMany(range(2000));
  });
  await started.opened;
  await Promise.all([
    assert.rejects(client.kv.wait('never'), ClosedError),
    client.close(),
    sleep(20).then(finish.open),
  ]);
  await assertStats(jobs, { acknowledged: 1, consumers: 0 });
  await assertStats(out, { ready: 2000, consumers: 0 });
  for (const call of [() => queue.publish(1), () => queue.consumer(), () => queue.stats()]) {
    await assert.rejects(call, ClosedError);
  }
  assert.throws(() => queue.worker(() => {}), ClosedError);
});

test('an aborted close ends all calls without the server', async (t) => {
  const { client, queue } = await setUp(t);
  const [producer, consumer] = [await queue.producer(), await queue.consumer()];
  queue.worker(() => {});
  await whilePaused(async () => {
    await Promise.all([
      assert.rejects(producer.publish(1), OutcomeUnknownError),
      assert.rejects(consumer.receive(), ClosedError),
      assert.rejects(queue.publish(1), ClosedError),
      assert.rejects(client.close({ signal: AbortSignal.timeout(20) }), { name: 'TimeoutError' }),
    ]);
  });
});

test('publishing resumes after an outage longer than the timeout', async (t) => {
  const { name } = (await setUp(t)).queue;
  const queue = (await connect(t, { timeout: 1000 })).queue<number>(name);
  await eventually(() => queue.publish(1));
  await whilePaused(() => assert.rejects(queue.publish(2), QuorateError));
  assert.ok((await eventually(() => queue.publish(3))).position > 1n);
});

test('a waiting call survives garbage collection of its client', async (t) => {
  const waiting = new Client({ endpoints: (await cluster()).endpoints }).kv.wait('collected');
  await sleep(10);
  gc!();
  await (await connect(t)).kv.put('collected', 1);
  assert.equal((await waiting)?.value, 1);
});

const endings = {
  'a closed client': `queue.worker(() => {}); consumer.messages().next(); await client.close();`,
  'an idle client': '',
  'an aborted wait': `await client.kv.wait('never', { signal: AbortSignal.timeout(10) }).catch(() => {});`,
  'process.exit with a running worker': `queue.worker(() => {}); setTimeout(() => process.exit(0), 50);`,
};
for (const [what, ending] of Object.entries(endings)) {
  test(`${what} lets the process exit`, async (t) => {
    const { queue } = await setUp(t);
    const program = `
      import { Client } from '@quorate/client';
      const client = new Client(), queue = client.queue('${queue.name}'), consumer = await queue.consumer();
      queue.publish(7);
      const { value } = await consumer.receive();
      ${ending}
      console.log(value);`;
    assert.equal(await node(['--input-type=module', '-e', program]), '7\n');
  });
}

test('a thread can be terminated while its client waits', async () => {
  const thread = `
    const client = new (require('@quorate/client').Client)();
    client.kv.wait('never');
    client.kv.get('never').then(() => require('node:worker_threads').parentPort.postMessage(0));`;
  const program = `
    const thread = new (require('node:worker_threads').Worker)(${JSON.stringify(thread)}, { eval: true });
    thread.on('message', () => thread.terminate().then(() => setTimeout(console.log, 200, 'alive')));`;
  assert.equal(await node(['-e', program]), 'alive\n');
});
