import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { node, root, run } from './server';

const IMPORTS = `
  import { Client, outbox, type PostgresConnection, QuorateError, text } from '@quorate/client';
  export const classes = [Client, QuorateError];
  export async function types(client: Client, sql: PostgresConnection): Promise<[bigint, string]> {
    const queue = client.queue<{ id: number }>('q');
    // @ts-expect-error
    await queue.publish({ id: '1' });
    // @ts-expect-error
    client.transaction().publish(queue, {});
    const workflow = client.workflow<number, string>('w');
    await outbox.add(sql, queue, { id: 1 }, { key: 'anna' });
    await workflow.result(await outbox.start(sql, workflow, 1));
    // @ts-expect-error
    await outbox.add(sql, queue, {});
    // @ts-expect-error
    await outbox.start(sql, workflow, '1');
    // @ts-expect-error
    await outbox.add({ query: sql.query, totalCount: 1 }, queue, { id: 1 });
    queue.worker(async (job) => job.value.id);
    // @ts-expect-error
    for await (const stored of queue.read()) client.transaction().ack(stored);
    // @ts-expect-error
    void queue.engine;
    const { token, value } = await (await client.queue('q', text).consumer()).receive();
    return [token, value];
  }`;

const COMPARE = `
  const [required, esm, cjs] = [require('@quorate/client'), import('./esm.mjs'), require('./cjs.cjs')];
  Promise.all([import('@quorate/client'), esm]).then(([imported, { classes }]) => console.log(
    Object.keys(required).filter((name) => imported[name] !== required[name]),
    classes.map((type, n) => type === cjs.classes[n]),
  ));`;

/** Compiles and runs the guide, the saga, and both kinds of module, in a project that has the package. */
export async function checkProject(project: string) {
  const guide = readFileSync(`${root}/../../docs/typescript.md`, 'utf8');
  const examples = Array.from(guide.matchAll(/^```ts\n(.*?)\n```/gms), (match) => match[1]!);
  assert.equal(examples.length, 8);
  assert.ok(examples[0]!.split('\n').length <= 10);
  examples.push(readFileSync(`${root}/examples/order-saga.ts`, 'utf8'));
  const files = new Map([
    ['esm.mts', IMPORTS],
    ['cjs.cts', IMPORTS],
  ]);
  examples.forEach((code, n) => files.set(`example${n}.mts`, code));
  files.forEach((code, name) => writeFileSync(`${project}/${name}`, code));
  const flags = /npx tsc (.*?) app\.mts/.exec(guide)![1]!.split(' ');
  const tsc = `${root}/node_modules/@typescript/native/bin/tsc`;
  // The second is for projects with an older target, whose output the comparison loads.
  for (const args of [flags, ['--strict', '--target', 'es2022', '--module', 'node16']]) {
    await run(tsc, [...args, '--skipDefaultLibCheck', ...files.keys()], project);
  }
  for (const [n, code] of examples.entries()) {
    const expected = Array.from(code.matchAll(/\/\/ (?:prints:| ) (.*)/g), (match) => `${match[1]}\n`);
    assert.equal(await node([`example${n}.mts`], project), expected.join(''));
  }
  assert.equal(await node(['-e', COMPARE], project), '[] [ true, true ]\n');
}
