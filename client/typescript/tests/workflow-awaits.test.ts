import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Run, StepFailed } from '@quorate/client';
import { node } from './server';
import { eventually, gate, setUp, test } from './support';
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
    const { Client, EventTimeout, Fail } = require('@quorate/client');
    process.on('unhandledRejection', (error) => console.log('unhandled', error.message));
    const client = new Client({ onWarning() {} });
    const workflow = client.workflow('${randomUUID()}', async (run) => {
      const helpers = [
        (async () => await run.step('a', () => new Fail('step')))(),
        (async () => { await run.sleep(0); throw new EventTimeout('never'); })(),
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

const detach = (helper: () => Promise<unknown>) => void helper();

test('a failure that nothing awaits parks the run, also at a restart', async (t) => {
  const mistakes: ((run: Run) => unknown)[] = [
    (run) => run.step('a', decline),
    (run) => run.sleep(0).then(decline),
    (run) => detach(async () => await run.step('a', decline)),
  ];
  const attempt = async (mistake: (run: Run) => unknown, restarts: boolean) => {
    const workflow = await define(t, async (run, isRestarted: boolean) => {
      if (isRestarted) return;
      mistake(run);
      await run.step('b', () => sleep(500));
      if (restarts) await run.restart(true);
    });
    const message = /never awaited has failed: .*declined/;
    await assert.rejects(outcome(workflow, false), { reason: 'RUN_PARKED', message });
  };
  await Promise.all(mistakes.flatMap((it) => [attempt(it, false), attempt(it, true)]));
});

test('a failure may be handled by a restart', async (t) => {
  const workflow = await define(t, async (run, isRestarted: boolean) => {
    const helper = async () => await run.step('a', decline);
    return isRestarted || helper().catch(() => run.restart(true));
  });
  assert.equal(await outcome(workflow, false), true);
});

test('what is still open at the end gets one warning', async (t) => {
  const helper = async (run: Run, work: () => unknown) => await run.step('a', work);
  const slow = () => sleep(500);
  const cases: [(run: Run) => unknown, RegExp][] = [
    [(run) => void run.step('a', slow), /never awaited the step "a"/],
    [(run) => void run.sleep(DAY), /never awaited a sleep/],
    [(run) => void run.all([() => run.sleep(1)]), /never awaited run\.all/],
    [(run) => void run.step('a', slow).catch(same), /still waits for the step "a"/],
    [(run) => void run.event('e').then(same), /still waits for the event "e"/],
    [(run) => Promise.all([helper(run, decline), helper(run, slow)]).catch(same), /still waits/],
    [(run) => Promise.any([helper(run, Date), helper(run, slow)]), /still waits/],
    [(run) => Promise.race([run.step('a', Date), run.sleep(DAY)]), /still waits for a sleep/],
  ];
  const attempt = async ([code, message]: (typeof cases)[number]) => {
    const warnings: string[] = [];
    const workflow = await define(t, async (run) => void (await code(run)), warnings);
    await outcome(workflow, undefined);
    await outcome(workflow, undefined);
    assert.equal(warnings.length, 1, warnings.join());
    assert.match(warnings[0]!, message);
  };
  await Promise.all(cases.map(attempt));
});

test('a step that fails after the end is logged', async (t) => {
  const warnings: string[] = [];
  const code = async (run: Run, isRestarted: boolean) => {
    if (isRestarted) return;
    void run.step('a', decline);
    await run.restart(true);
  };
  await outcome(await define(t, code, warnings), false);
  assert.match(warnings.join(), /restarted, but it never awaited the step "a".*a#1 .* failed after/);
});

test('a wait that could be left open parks the run, which keeps its signal', async (t) => {
  const listen = async (run: Run) => await run.event('e');
  const leaks: ((run: Run) => Promise<unknown>)[] = [
    (run) => Promise.all([run.event('never', { timeout: 0 }), run.event('e')]).catch(same),
    (run) => Promise.race([listen(run), run.sleep(0)]),
    (run) => Promise.race([listen(run), Promise.resolve()]),
    (run) => Promise.race([run.all([() => listen(run)]), run.step('a', Date)]),
    (run) => run.any([same.bind(null, listen(run)), run.sleep(0)]),
    (run) => run.all([() => void listen(run)]),
    (run) => Promise.race([run.event('e'), sleep(50)]),
    (run) => run.all([() => Promise.any([run.event('e').then(same), gate().opened])]),
    (run) => run.sleep(0).then(() => Promise.all([run.event('e').then(same), run.step('a', decline)])),
    (run) => run.all([listen(run), Promise.reject(new TypeError('bug'))]).catch(same),
    (run) => Promise.race([run.all([listen(run)]), run.sleep(0)]),
  ];
  const attempt = async (leak: (run: Run) => Promise<unknown>) => {
    const workflow = await define(t, async (run) => {
      await leak(run);
      await run.sleep(300);
    });
    const { id } = await workflow.start();
    await workflow.signal(id, 'e', 1);
    workflow.worker();
    const message = /could lose a signal.*Pass functions, not started promises: .*\]\)/;
    await assert.rejects(workflow.result(id), { reason: 'RUN_PARKED', message });
    assert.equal((await workflow.show(id)).unread, 1);
  };
  await Promise.all(leaks.map(attempt));
});

test('a function may await an event while its other work goes on', async (t) => {
  // It has no consumer, so its steps stay open.
  const { queue } = await setUp(t);
  type Code = (run: Run, slow: () => Promise<unknown>) => Promise<unknown>;
  const listen = async (run: Run) => await run.event('e');
  const afterFailure: Code = async (run, slow) => {
    await assert.rejects(Promise.all([run.step('a', decline), slow()]), StepFailed);
    return await run.event('e');
  };
  const cases: Code[] = [
    afterFailure,
    (run, slow) => run.any([() => afterFailure(run, slow), run.sleep(DAY)]),
    async (run, slow) => (await Promise.race([slow(), run.step('a', Date)]), run.event('e')),
    async (run, slow) => (void slow().catch(same), await run.any([run.event('e'), run.sleep(DAY)])),
    async (run, slow) => (void slow().catch(same), (await run.all([() => listen(run)]))[0]),
    async (run) => (void run.sleep(DAY).then(same), await run.event('e').catch(same)),
  ];
  const attempt = async (code: Code) => {
    const workflow = await define(t, (run) => code(run, () => run.step(queue, 1)));
    const started = await workflow.start();
    await workflow.signal(started, 'e', 1);
    workflow.worker();
    assert.equal(await workflow.result(started, { timeout: 30_000 }), 1);
  };
  await Promise.all(cases.map(attempt));
});

test('started functions in run.all may await events', async (t) => {
  const workflow = await define(t, (run) =>
    run.all([
      ...['a', 'b'].map(async (name) => (await run.step('ask', same, name), run.event(name))),
      (async () => await run.event('c'))(),
      run.event('d'),
    ]),
  );
  workflow.worker({ replayAlways: true });
  const started = await workflow.start();
  for (const name of 'dcba') await workflow.signal(started, name, name);
  assert.deepEqual(await workflow.result(started, { timeout: 30_000 }), [...'abcd']);
});

const typo = (run: Run) => async () => {
  await run.step('a', Date);
  throw new TypeError('typo');
};

test('run.all does not hold back a bug', async (t) => {
  const cases: ((run: Run) => Promise<unknown>)[] = [
    (run) => run.all([run.event('never'), typo(run)]),
    (run) => run.all([run.event('never'), typo(run)()]),
    (run) => run.any([run.all([run.event('never'), typo(run)]), run.sleep(DAY)]),
    (run) => run.all([decline, typo(run)]),
  ];
  const attempt = async (code: (typeof cases)[number]) =>
    assert.rejects(outcome(await define(t, code), undefined), { reason: 'RUN_PARKED', message: /typo/ });
  await Promise.all(cases.map(attempt));
});

test('a bug in run.all stops the other branches', async (t) => {
  const workflow = await define(t, async (run): Promise<unknown> => {
    await assert.rejects(run.all([run.event('e'), async () => await run.event('e'), typo(run)]), TypeError);
    await run.step('signal', () => workflow.signal(run.id, 'e', 1));
    return run.event('e');
  });
  assert.equal(await outcome(workflow, undefined), 1);
});

test('a branch that nothing can wake parks the run', async (t) => {
  const remind = async (run: Run, branch: () => unknown) => {
    for (;;) await run.any([branch, run.sleep(50).then(same)]);
  };
  async function* inbox(run: Run) {
    for (;;) yield await run.event('e');
  }
  const [foreign, frozen] = [/move that into a step/, /a branch that has lost.*run\.all/];
  const cases: [(run: Run) => Promise<unknown>, RegExp][] = [
    [(run) => run.any([run.event('never'), () => sleep(500)]), foreign],
    [(run) => run.any([run.sleep(DAY).then(same), run.step('a', Date).then(() => sleep(500))]), foreign],
    [(run) => run.all([run.event('never'), () => sleep(500), () => sleep(500)]), foreign],
    [(run, shared?: unknown) => remind(run, () => (shared ??= (async () => await run.event('e'))())), frozen],
    [(run, signals = inbox(run)) => remind(run, () => signals.next()), frozen],
  ];
  const attempt = async ([code, message]: (typeof cases)[number]) => {
    const workflow = await define(t, (run) => code(run));
    await assert.rejects(outcome(workflow, undefined), { reason: 'RUN_PARKED', message });
  };
  await Promise.all(cases.map(attempt));
});

test('a branch may await a promise that other code resolves', async (t) => {
  const cases: ((run: Run, wait: () => unknown, open: () => void) => Promise<unknown>)[] = [
    (run, wait, open) => run.all([wait, run.sleep(50).then(open)]),
    (run, wait, open) => run.all([wait, run.any([run.sleep(50).then(open), run.event('never')])]),
    (run, wait, open) => run.all([wait, async () => (await run.all([() => 0, run.sleep(50)]), open())]),
    (run, wait, open) => run.any([wait, async () => (await run.sleep(50), open(), run.event('never'))]),
    (run, wait, open) => (void run.step('a', Date).then(open), run.any([wait, run.event('never')])),
  ];
  const attempt = async (code: (typeof cases)[number]) => {
    const workflow = await define(t, (run) => {
      const { opened, open } = gate();
      return code(run, () => opened, open).then(() => 'done');
    });
    assert.equal(await outcome(workflow, undefined), 'done');
  };
  await Promise.all(cases.map(attempt));
});

test('code that a plain promise wakes after the run has suspended is logged', async (t) => {
  const [warnings, foreign] = [[] as string[], gate()];
  const code = (run: Run) => run.any([() => foreign.opened, async () => await run.event('never')]);
  const workflow = await define(t, code, warnings);
  const { id } = await workflow.start();
  const worker = workflow.worker();
  await awaitEvent(workflow, id, 'never');
  await worker.stop();
  foreign.open();
  await eventually(() => assert.match(warnings.join(), /not one of its operations/));
});

test('concurrent waits for one event each get a signal, in order', async (t) => {
  const workflow = await define(t, (run) => {
    const later = async () => (await run.sleep(0), await run.event('a'));
    return run.all([run.event('a'), run.event('a'), later]);
  });
  workflow.worker({ replayAlways: true });
  const { id } = await workflow.start();
  for (const value of [1, 2, 3]) await workflow.signal(id, 'a', value);
  assert.deepEqual(await workflow.result(id, { timeout: 30_000 }), [1, 2, 3]);
});

test('work that a losing branch shares must be an operation', async (t) => {
  const share = (begin: (run: Run, helper: () => Promise<number>) => Promise<unknown>) =>
    define(t, async (run) => {
      let shared: Promise<unknown> | undefined;
      const quote = () => (shared ??= begin(run, async () => await run.step('quote', () => sleep(500, 7))));
      await run.any([quote, run.sleep(0)]);
      return quote();
    });
  const [plain, advised] = [await share((_, it) => it()), await share((run, it) => run.all([it]))];
  await assert.rejects(outcome(plain, undefined), { message: /a branch that has lost.*run\.all/ });
  assert.deepEqual(await outcome(advised, undefined), [7]);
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
