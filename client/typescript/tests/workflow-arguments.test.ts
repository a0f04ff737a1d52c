import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import type { Run, Workflow } from '@quorate/client';
import { test } from './support';
import { awaitEvent, define, outcome, same } from './workflow-support';

test('replays compare the data in an argument, but not a service', async (t) => {
  const mailer = new (class {
    sent = 0;
    send() {
      return ++this.sent;
    }
  })();
  const mail = (to: () => unknown) =>
    define(t, async (run) => {
      await run.step('mail', (it) => it.mailer.send(), { mailer, to: to() }, { undo: same });
      await run.sleep(50);
    });
  const [constant, changing] = [await mail(() => 'anna'), await mail(randomUUID)];
  await outcome(constant, undefined);
  assert.equal(mailer.sent, 1);
  await assert.rejects(outcome(changing, undefined), { message: /another argument/ });
});

test('replays compare the data beside a value that JSON lacks', async (t) => {
  const others = { tags: new Set(['a']), limit: Infinity, holes: [undefined] };
  const tag = (id: () => unknown) =>
    define(t, async (run) => {
      await run.step('tag', () => 1, { ...others, id: id() }, { undo: same });
      await run.sleep(50);
    });
  await outcome(await tag(() => 7), undefined);
  await assert.rejects(outcome(await tag(randomUUID), undefined), { message: /another argument/ });
});

class Item {
  constructor(public sku: string) {}
}

class Labelled extends Item {
  readonly #prefix = 'a box of ';
  get label() {
    return this.#prefix + this.sku;
  }
}

class Code {
  readonly #text: string;
  constructor(text: string) {
    this.#text = text;
  }
  toJSON() {
    return this.#text;
  }
}

test('replays compare an instance of a data class', async (t) => {
  const cases: [make: (sku: string) => unknown, read: (made: never) => unknown, expected: unknown][] = [
    [(sku) => new Item(sku), (it: Item) => it instanceof Item && it.sku, 'tea'],
    [(sku) => new Labelled(sku), (it: Labelled) => it.label, 'a box of tea'],
    [(sku) => ({ codes: [new Code(sku)] }), same, { codes: ['tea'] }],
  ];
  const attempt = async ([make, read, expected]: (typeof cases)[number]) => {
    const reserve = (sku: () => string) =>
      define(t, async (run) => {
        const result = await run.step('reserve', read, make(sku()) as never, { undo: same });
        await run.sleep(50);
        return result;
      });
    assert.deepEqual(await outcome(await reserve(() => 'tea'), undefined), expected);
    await assert.rejects(outcome(await reserve(randomUUID), undefined), { message: /another argument/ });
  };
  await Promise.all(cases.map(attempt));
});

test('a step changes only its copy of an instance that has nothing but fields', async (t) => {
  const workflow = await define(t, async (run) => {
    const item = new Item('tea');
    await run.step('change', (it) => (it.sku += '!'), item);
    return run.step('change', (it) => (it.sku += '?'), item);
  });
  workflow.worker();
  assert.equal(await workflow.result(await workflow.start()), 'tea?');
});

test('repeats of a step must not differ only in what replays cannot compare', async (t) => {
  class Host {
    constructor(readonly name: string) {}
    restart() {}
  }
  const cyclic = (name: string) => {
    const item = { name, all: [] as unknown[] };
    item.all.push(item);
    return item;
  };
  const loop = async (make: (name: string) => unknown) => {
    const workflow = await define(t, async (run) => {
      for (const name of ['a', 'b']) {
        try {
          await run.step('deploy', () => 1, make(name));
        } catch {
          // The refusal must end the run anyway.
        }
      }
    });
    return outcome(workflow, undefined);
  };
  const shared = new Host('c');
  await loop(() => ({ shared }));
  await loop((name) => ({ name, log: console.log }));
  await loop((name) => ({ host: new Host(name), name }));
  for (const make of [(name: string) => new Host(name), (name: string) => new Set([name]), cyclic]) {
    await assert.rejects(loop(make), { message: /replays cannot compare/ });
  }
});

test('a bug in a validator does not skip a signal', async (t) => {
  const validate = () => {
    throw new ReferenceError('schema is not defined');
  };
  const workflow = await define(t, async (run) => {
    await run.step('signal', (): Promise<unknown> => workflow.signal(run.id, 'go', 1));
    await run.event('go', { validate }).catch(() => undefined);
  });
  await assert.rejects(outcome(workflow, undefined), { message: /schema is not defined/ });
});

test('a catch does not hide a refused operation or result', async (t) => {
  const validate = () => assert.fail('not a receipt');
  const child = await define(t, () => Promise.resolve(1));
  await using _worker = child.worker();
  const mistakes: [(run: Run) => PromiseLike<unknown>, RegExp][] = [
    [(run) => run.step('mail', () => 1, 1, { attempts: 0 }), /attempts/],
    [(run) => run.step('x'.repeat(300), () => 1), /1 to 256 bytes/],
    [(run) => run.step('mail', new Map()), /encoded/],
    [(run) => run.sleep('soon' as never), /the duration/],
    [(run) => run.event(''), /name/],
    [(run) => Promise.resolve(run.patched('')), /name/],
    [(run) => run.child(child, undefined, { validate: () => Promise.resolve(1) as never }), /synchronous/],
    [(run) => run.child(child, undefined, { validate }), /not a receipt/],
  ];
  for (const [mistake, message] of mistakes) {
    const workflow = await define(t, async (run) => {
      try {
        await mistake(run);
      } catch {
        return 'skipped';
      }
    });
    await assert.rejects(outcome(workflow, undefined), { message });
  }
});

test('a changed validator does not change which signals a run has accepted', async (t) => {
  let isValid = (value: unknown) => value !== 1;
  const validate = (value: unknown) => (isValid(value) ? value : assert.fail('wrong'));
  const workflow = await define(t, async (run) => {
    const values = [];
    while (values.length < 2) values.push(...(await run.event('e', { validate }).then(Array.of, () => [])));
    return values;
  });
  const { id } = await workflow.start();
  for (const value of [1, 2]) await workflow.signal(id, 'e', value);
  await using _worker = workflow.worker();
  await awaitEvent(workflow, id, 'e');
  isValid = () => false;
  assert.match(JSON.stringify(await workflow.check()), /no longer accepts/);
  isValid = () => true;
  await workflow.signal(id, 'e', 3);
  assert.deepEqual(await workflow.result(id), [2, 3]);
});

test('a skipped signal is logged once, and throws the same error in a replay', async (t) => {
  const validate = () => assert.fail('wrong');
  const warnings: string[] = [];
  const code = async (run: Run) => {
    for (const value of [1, 2]) {
      await run.step('signal', (): Promise<unknown> => workflow.signal(run.id, 'e', value));
      const error = await run.event('e', { validate }).catch((thrown) => thrown as Error);
      await run.step('report', same, `${error.message} ${error.cause instanceof assert.AssertionError}`);
    }
  };
  const workflow: Workflow<void, void> = await define(t, code, warnings);
  await outcome(workflow, undefined);
  assert.equal(warnings.filter((it) => it.includes('wrong')).length, 2);
});
