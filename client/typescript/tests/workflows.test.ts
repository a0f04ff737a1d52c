import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Cancelled, currentStep, EventTimeout, Fail, json, StepFailed, type Run } from '@quorate/client';
import { TestCluster } from '@quorate/client/testing';
import { drain, gate, range, setUp, test, untilStats } from './support';
import { awaitEvent, DAY, decline, define, outcome, same } from './workflow-support';

const backoff = [1, 1] as const;

test('steps run once, and their results have the types of JSON', async (t) => {
  const calls: string[] = [];
  const workflow = await define(t, async (run, input: { n: number }) => {
    const nothing: null = await run.step('note', () => void calls.push(currentStep().name));
    const changed = await run.step('change', (it) => ({ n: ++it.n, at: new Date(0) }), input);
    const at: string = changed.at;
    return [nothing, changed.n, at, input.n];
  });
  assert.deepEqual(await outcome(workflow, { n: 1 }), [null, 2, '1970-01-01T00:00:00.000Z', 1]);
  assert.deepEqual(calls, ['note#1']);
  const [run] = await Array.fromAsync(workflow.runs({ state: 'completed' }));
  const { timeline } = await workflow.show(run!.id);
  assert.deepEqual(timeline[0]!.value, { n: 1 });
  assert.ok(run!.startedAt instanceof Date);
});

test('a failed step on a queue undoes the earlier steps in reverse order', async (t) => {
  const { queue } = await setUp<string>(t);
  queue.worker((job) => {
    if (job.value === 'declined') throw new Fail('the card was declined');
    return `${job.value}!`;
  });
  const undone: string[] = [];
  const undo = (value: string) => undone.push(value);
  const workflow = await define(t, async (run) => {
    await run.step('first', same, 'first', { undo });
    assert.equal(await run.step(queue, 'paid', { undo, name: 'bank' }), 'paid!');
    await run.step(queue, 'declined', { undo, name: 'bank' });
  });
  const message = /bank#2 failed: the card was declined/;
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED', message });
  assert.deepEqual(undone, ['paid', 'first']);
});

test('only the successful attempt of a step commits', async (t) => {
  const { client, queue } = await setUp(t);
  const book = () => {
    const { transaction, attempt } = currentStep();
    transaction.publish(queue, attempt);
    if (attempt < 3) throw new Error('not yet');
  };
  const workflow = client.workflow(randomUUID(), (run) => run.step('book', book, undefined, { backoff }));
  await outcome(workflow, undefined);
  assert.deepEqual(await drain(queue), [3]);
});

test('a step that takes too long is aborted', async (t) => {
  const aborted = gate();
  const hang = () => sleep(DAY, 0, { signal: currentStep().signal }).finally(aborted.open);
  const workflow = await define(t, (run) => run.step('hang', hang, undefined, { timeout: 50, attempts: 1 }));
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED', message: /longer than 50 ms/ });
  await aborted.opened;
});

test('a failure after the timeout is final', async (t) => {
  const workflow = await define(t, (run) =>
    run.step('charge', () => sleep(100).then(decline), undefined, { timeout: 10 }),
  );
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED', message: /declined/ });
});

test('an attempt outlasts its timeout, and succeeds if it returns', async (t) => {
  const log: string[] = [];
  const charge = async () => {
    const { attempt, signal } = currentStep();
    signal.throwIfAborted();
    log.push(`begin ${attempt}`);
    await sleep(200);
    log.push(`end ${attempt}`);
    if (attempt === 1) throw new Error('no answer');
  };
  const undo = () => log.push('undo');
  const workflow = await define(t, async (run) => {
    await run.step('charge', charge, undefined, { timeout: 20, attempts: 2, backoff, undo });
    decline();
  });
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED', message: /declined/ });
  assert.deepEqual(log, ['begin 1', 'end 1', 'begin 2', 'end 2', 'undo']);
});

test('a result that cannot be stored parks the run, which can be resumed or undone', async (t) => {
  const { queue } = await setUp<string>(t);
  const undone: string[] = [];
  let result: unknown = new Map();
  const charge = (id: string) => {
    const { client, transaction } = currentStep();
    transaction.publish(client.queue(queue.name), id);
    return result;
  };
  const workflow = await define(t, (run) =>
    run.step('charge', charge, run.id, { undo: (id) => undone.push(id) }),
  );
  workflow.worker();
  for (const id of ['cancelled', 'resumed']) {
    await workflow.start(undefined, { id });
    await assert.rejects(workflow.result(id), {
      reason: 'RUN_PARKED',
      message: /its result cannot be encoded/,
    });
  }
  await workflow.cancel('cancelled');
  await assert.rejects(workflow.result('cancelled'), { reason: 'RUN_CANCELLED' });
  result = 1;
  await workflow.resume('resumed');
  assert.equal(await workflow.result('resumed'), 1);
  assert.deepEqual(undone, ['cancelled']);
  assert.deepEqual(await drain(queue), ['cancelled', 'resumed']);
});

test("a handler's result that cannot be stored parks the step's message", async (t) => {
  const { queue } = await setUp(t);
  let result: unknown = new Map();
  queue.worker(() => result);
  const workflow = await define(t, (run) => run.step(queue, 1));
  workflow.worker();
  const started = await workflow.start();
  await untilStats(queue, { parked: 1 });
  result = 'paid';
  await queue.subscription().redrive();
  assert.equal(await workflow.result(started), 'paid');
});

test('a step fails if its message is discarded as undecodable', async (t) => {
  const { client, queue } = await setUp(t);
  client.queue(queue.name, json(decline)).worker(() => 'paid', { onUndecodable: 'discard' });
  const workflow = await define(t, (run) => run.step(queue, 1));
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED', message: /cannot be decoded/ });
});

test('an undo on a queue keeps the key, subject and headers', async (t) => {
  const { queue } = await setUp(t, { priorities: true });
  const seen: unknown[] = [];
  queue.worker(
    ({ key, subject, headers, priority }) => void seen.push([key, subject, headers.tenant, priority]),
  );
  const options = { id: 'own', key: 'anna', subject: 'a.b', headers: { tenant: 'a' }, priority: 3 };
  const workflow = await define(t, (run) => run.step(queue, 1, { ...options, undo: queue }).then(decline));
  await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_FAILED' });
  assert.deepEqual(seen, [seen[0], (seen[0] as unknown[]).with(3, 0)]);
});

test('a sleep until a time ends at that time', async (t) => {
  const workflow = await define(t, async (run) => {
    const time = +run.now() + 700;
    await run.sleepUntil(new Date(0));
    await run.sleepUntil(new Date(time));
    return +run.now() >= time;
  });
  assert.equal(await outcome(workflow, undefined), true);
});

test('a negative duration counts as 0', async (t) => {
  const { queue } = await setUp(t);
  const workflow = await define(t, async (run) => {
    await run.sleep(-1);
    await assert.rejects(run.event('never', { timeout: -1 }), EventTimeout);
    await assert.rejects(run.step(queue, 1, { timeout: -1 }), StepFailed);
    return run.step('a', same, { timeout: 1 }, { timeout: -1 });
  });
  assert.deepEqual(await outcome(workflow, undefined), { timeout: 1 });
});

test('times beyond the valid range are clamped', async (t) => {
  const workflow = await define(t, async (run) => {
    await run.sleepUntil(new Date(-5));
    return run.any([run.sleepUntil(new Date(8.64e15)), run.sleep(Infinity), run.sleep(50).then(() => 1)]);
  });
  assert.equal(await outcome(workflow, undefined), 1);
});

test('data may look like options if the function can take it', async (t) => {
  const workflow = await define(t, (run) =>
    run.all([
      run.step('rest', (...all: unknown[]) => all, { attempts: 3 }),
      run.step('default', ({ timeout }: { timeout?: number } = {}) => timeout, { timeout: 3 }),
    ]),
  );
  assert.deepEqual(await outcome(workflow, undefined), [[{ attempts: 3 }], 3]);
});

test('parallel steps replay in the order in which they ended', async (t) => {
  const second = gate();
  const workflow = await define(t, async (run) => {
    const order: string[] = [];
    const branch = async (name: string, work: () => unknown) => {
      await run.step(name, work);
      order.push(name);
      second.open();
      await run.step('next', same, name);
    };
    await run.all([branch('first', () => second.opened), branch('second', () => 0)]);
    await run.sleep(200);
    return order;
  });
  assert.deepEqual(await outcome(workflow, undefined), ['second', 'first']);
});

test('cancelling reaches children, and undoes both', async (t) => {
  const undone: string[] = [];
  const undo = (value: string) => undone.push(value);
  const child = await define(t, async (run) => {
    await run.step('a', same, 'child', { undo });
    await run.event('never');
  });
  const parent = await define(t, async (run) => {
    await run.step('a', same, 'parent', { undo });
    await assert.rejects(run.child(child, undefined, { id: 'c' }), Cancelled);
    await run.step('late', undo, 'a step after the cancellation');
  });
  child.worker();
  parent.worker();
  const started = await parent.start();
  await awaitEvent(child, 'c', 'never');
  await parent.cancel(started);
  await assert.rejects(parent.result(started), { reason: 'RUN_CANCELLED' });
  assert.deepEqual(undone, ['child', 'parent']);
});

test('a restart keeps the unread signals', async (t) => {
  const { client } = await setUp(t);
  const workflow = client.workflow(randomUUID(), async (run, total: number) => {
    const more = await run.event<number | null>('add');
    return more === null ? total : run.restart(total + more);
  });
  const started = await workflow.start(0, { key: 'k' });
  const transaction = client.transaction();
  for (const value of [...range(5), null]) transaction.signalRun(workflow, started, 'add', value);
  await transaction.commit();
  workflow.worker();
  assert.equal(await workflow.result(started), 10);
});

test('changed code parks a run until it is patched', async (t) => {
  const { client } = await setUp(t);
  const name = randomUUID();
  const version = (checksFraud: (run: Run) => boolean) =>
    client.workflow(name, async (run) => {
      if (checksFraud(run)) await run.step('fraud', () => assert.fail('an old run must skip it'));
      await run.step('bank', () => 1);
      await run.event('go');
    });
  const old = version(() => false);
  const broken = version(() => true);
  const patched = version((run) => run.patched('fraud'));
  await old.create({ subscription: { maxAttempts: 1 } });
  const { id } = await old.start();
  const first = old.worker();
  await awaitEvent(old, id, 'go');
  await first.stop();
  const message = /the journal has "bank#1", but the code waits for "fraud#1"/;
  assert.match((await broken.check())[0]!.problem, message);
  assert.deepEqual(await patched.check(), []);
  await old.signal(id, 'go');
  const second = broken.worker();
  await assert.rejects(broken.result(id), { reason: 'RUN_PARKED', message });
  await second.stop();
  patched.worker();
  await patched.resume(id);
  assert.equal(await patched.result(id), null);
});

test('a patch is deprecated before it is removed', async (t) => {
  const { client } = await setUp(t);
  const name = randomUUID();
  const version = (ask: (run: Run) => unknown) =>
    client.workflow(name, async (run) => {
      if (ask(run)) await run.step('fraud', () => 1);
      await run.event('go');
    });
  const patched = version((run) => run.patched('fraud'));
  const deprecated = version((run) => run.deprecatePatch('fraud'));
  for (const [id, workflow] of Object.entries({ patched, deprecated })) {
    await workflow.start(undefined, { id });
    const worker = workflow.worker();
    await awaitEvent(workflow, id, 'go');
    await worker.stop();
  }
  assert.deepEqual(await deprecated.check(), []);
  const mismatches = await version(() => true).check();
  assert.deepEqual(
    mismatches.map(({ id }) => id),
    ['patched'],
  );
});

test('a mistake parks the run with its cause', async (t) => {
  const mistakes: [(run: Run) => Promise<unknown>, RegExp][] = [
    [() => sleep(500), /not one of its operations/],
    [
      (run) => Promise.all([run.step('slow', sleep, 500), sleep(50).then(() => run.sleep(1))]),
      /not one of its/,
    ],
    [(run) => Promise.race([run.event('e'), run.sleep(1)]), /use run\.any/],
    [(run) => Promise.race([run.event('e').then(same), run.step('a', same, 1)]), /use run\.any/],
    [(run) => run.any([(async () => await run.event('e'))(), run.sleep(1)]), /pass a function/],
    [(run) => run.any([run.all([(async () => await run.event('e'))()]), run.sleep(1)]), /pass a function/],
    [(run) => run.step('a', () => 1, { attempts: 1 }), /options come after its argument/],
    [(run) => run.step('a', same, { undo: same }), /options come after its argument/],
    [(run) => run.step('a', Promise.resolve(1)), /without calling it/],
    [(run) => run.step('a', () => run.now()), /only the workflow's own code/],
    [() => Promise.resolve(new Map()), /cannot be encoded/],
  ];
  for (const [code, message] of mistakes) {
    await assert.rejects(outcome(await define(t, code), undefined), { reason: 'RUN_PARKED', message });
  }
});

test('a test cluster skips the time that a run waits', async () => {
  await using cluster = await TestCluster.start();
  await using client = cluster.client();
  const workflow = client.workflow('w', async (run) => {
    const began = +run.now();
    await run.sleep(30 * DAY);
    await assert.rejects(run.event('never', { timeout: DAY }), EventTimeout);
    return Math.floor((+run.now() - began) / DAY);
  });
  assert.equal(await cluster.skippingTime(() => outcome(workflow, undefined)), 31);
});
