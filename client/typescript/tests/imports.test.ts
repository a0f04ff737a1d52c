import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import ts from 'typescript';
import { root } from './server';
import { test } from './support';

/** Includes re-exports and imports of types. */
function imports(name: string): string[] {
  let source = readFileSync(`${root}/src/${name}.ts`, 'utf8');
  // The public types are recursive: a Queue's handler returns a Transaction, whose methods take a Queue.
  if (name === 'transaction') source = source.replace("import type { Queue } from './queue';", '');
  // Likewise, a Client's handler gets a Job or a Step, which has a Client.
  if (name === 'job' || name === 'workflow/step')
    source = source.replace(/import type { Client } from .*/, '');
  const paths = ts.preProcessFile(source).importedFiles.map((it) => it.fileName);
  return paths.filter((path) => path.startsWith('.')).map((path) => join(dirname(name), path));
}

test('there are no import cycles, except through the types Queue in Transaction and Client in handlers', () => {
  const checked = new Set<string>();
  function visit(name: string, importers: string[]) {
    const chain = [...importers, name];
    assert.ok(!importers.includes(name), `import cycle: ${chain.join(' -> ')}`);
    if (checked.has(name)) return;
    checked.add(name);
    for (const next of imports(name)) visit(next, chain);
  }
  visit('index', []);
  assert.ok(checked.has('addon'));
});
