import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { type Run, StepFailed } from '@quorate/client';
import { node } from './server';
import { gate, test } from './support';
import { awaitEvent, DAY, decline, define, outcome, same } from './workflow-support';

test('a wait that loses takes no signal, and can be awaited again', async (t) => {
  const workflow = await define(t, async (run) => {
    const paused = run.event('answer');
    await run.any([run.all([paused]), run.sleep(0)]);
    await run.event('go');
    return [paused.done, await run.event('answer'), await paused];
  });
  workflow.worker({ replayAlways: true });
  const { id } = await workflow.start();
  await awaitEvent(workflow, id, 'go');
  assert.ok(await workflow.signal(id, 'answer', 1, { signalId: 'a' }));
  assert.ok(!(await workflow.signal(id, 'answer', 0, { signalId: 'a' })));
  await workflow.signal(id, 'answer', 2);
  await workflow.signal(id, 'go');
  assert.deepEqual(await workflow.result(id), [false, 1, 2]);
  await assert.rejects(workflow.signal(id, 'go'), { reason: 'RUN_FINISHED' });
});

test('a callback or a function that loses takes no signal, and goes on when it is awaited again', async (t) => {
  const branches: ((run: Run) => unknown)[] = [
    (run) => run.event('answer').then(same),
    (run) => run.event('answer').catch(same).finally(Date),
    (run) => run.sleep(0).then(() => run.event('answer')),
    (run) => () => run.event('answer'),
    (run) => async () => {
      const first = run.step('first', same, 0);
      const answer = await run.any([async () => await run.event('answer'), run.sleep(DAY)]);
      await first;
      return answer;
    },
  ];
  const attempt = async (branch: (run: Run) => unknown) => {
    const workflow = await define(t, async (run) => {
      const [paused, abandoned] = [run.all([branch(run)]), branch(run)];
      await run.any([paused, abandoned, run.sleep(300)]);
      await run.event('go');
      return [await run.event('answer'), await paused];
    });
    workflow.worker({ replayAlways: true });
    const { id } = await workflow.start();
    await awaitEvent(workflow, id, 'go');
    for (const answer of [1, 2]) await workflow.signal(id, 'answer', answer);
    await workflow.signal(id, 'go');
    assert.deepEqual(await workflow.result(id, { timeout: 30_000 }), [1, [2]]);
  };
  await Promise.all(branches.map(attempt));
});

test('a function that loses begins no further step', async (t) => {
  const lost = gate();
  const workflow = await define(t, async (run) => {
    const slow = run.step('slow', () => lost.opened);
    const branch = async () => {
      await slow;
      await run.step('late', decline);
    };
    const won: string | void = await run.any([branch, run.step('fast', same, 'fast')]);
    lost.open();
    await slow;
    await run.sleep(0);
    return won;
  });
  const { id } = await workflow.start();
  workflow.worker({ replayAlways: true });
  assert.equal(await workflow.result(id), 'fast');
  assert.doesNotMatch(JSON.stringify((await workflow.show(id)).timeline), /late#/);
});

test('a helper may fail before it is awaited, but other rejections stay unhandled', async () => {
  const script = `
    const { Client, Fail } = require('@quorate/client');
    process.on('unhandledRejection', (error) => console.log('unhandled', error.message));
    const client = new Client({ onWarning() {} });
    const workflow = client.workflow('${randomUUID()}', async (run) => {
      const helpers = [
        (async () => await run.step('a', () => new Fail('step')))(),
        (async () => await run.event('never', { timeout: 0 }))(),
        (async () => { throw new TypeError('bug'); })(),
      ];
      await run.step('b', () => void Promise.reject(new Error('in a step')));
      await run.sleep(300);
      return (await Promise.allSettled(helpers)).map((it) => it.reason.name);
    });
    workflow.worker();
    workflow.start().then((id) => workflow.result(id)).then((names) => console.log(...names)).finally(() => client.close());`;
  assert.equal(await node(['-e', script]), 'unhandled in a step\nStepFailed EventTimeout TypeError\n');
});

test('a forgotten await parks the run', async (t) => {
  const detach = (helper: () => Promise<unknown>) => void helper();
  const mistakes: [(run: Run) => unknown, RegExp][] = [
    [(run) => void run.step('a', decline), /never awaited the step "a"/],
    [(run) => void run.sleep(DAY), /never awaited a sleep/],
    [(run) => void run.event('e'), /never awaited the event "e"/],
    [(run) => void run.all([() => run.sleep(1)]), /never awaited run\.all/],
    [(run) => detach(async () => await run.step('a', same, 1)), /still waits for the step "a"/],
    [(run) => void run.event('e').then(same), /still waits for the event "e"/],
    [(run) => run.any([() => detach(async () => await run.event('e'))]), /still waits for the event "e"/],
    [(run) => (void run.sleep(0).then(decline), run.sleep(200)), /has failed: declined/],
    [(run) => (detach(async () => await run.sleep(0).then(decline)), run.sleep(200)), /has failed: declined/],
  ];
  for (const [code, message] of mistakes) {
    const workflow = await define(t, async (run) => await code(run));
    await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_PARKED', message });
  }
});

test('what is awaited late, or by a native combinator, is not forgotten', async (t) => {
  const ended = gate();
  const workflow = await define(t, async (run) => {
    const helper = async () => await run.step('a', decline);
    const nested = async () => helper();
    const [late, handled] = [nested(), helper().catch(() => 0)];
    void run.step('b', same, 1).then(same);
    await assert.rejects(Promise.all([helper(), helper()]), StepFailed);
    await assert.rejects(run.all([helper(), helper]), StepFailed);
    await run.sleep(200);
    await assert.rejects(late.finally(Date), StepFailed);
    await handled;
    const won = await Promise.race([run.step('slow', () => ended.opened), run.step('fast', same, 1)]);
    ended.open();
    return won;
  });
  workflow.worker();
  assert.equal(await workflow.result(await workflow.start()), 1);
});
