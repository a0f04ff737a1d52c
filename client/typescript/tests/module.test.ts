import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { QuorateError } from '@quorate/client';
import { checkProject } from './installed';
import { node, root, scratch } from './server';
import { internal, test } from './support';

/** Copies the package, without its addon, into an empty project. */
function install() {
  const project = scratch();
  const folder = `${project}/node_modules/@quorate/client`;
  for (const name of ['dist', 'package.json'])
    cpSync(`${root}/${name}`, `${folder}/${name}`, { recursive: true });
  return { project, addon: `${folder}/addon` };
}

test('the guide and the saga run as written, and import and require share their classes', async () => {
  const { project, addon } = install();
  symlinkSync(`${root}/addon`, addon);
  await checkProject(project);
});

test('an addon for another platform gives a clear error', async () => {
  const { project, addon } = install();
  const load = () => node(['-e', `new (require('@quorate/client').Client)()`], project);
  mkdirSync(addon);
  writeFileSync(`${addon}/aix-ppc64.node`, '');
  await assert.rejects(load(), /ConfigError: .*was built for aix-ppc64.*npm pack/s);
  writeFileSync(`${addon}/${process.platform}-${process.arch}.node`, 'not a library');
  await assert.rejects(load(), /ConfigError: .*cannot load its addon on .*\.node/);
});

test('the package has the version of the workspace, and no dependencies', () => {
  const { version, dependencies } = JSON.parse(readFileSync(`${root}/package.json`, 'utf8'));
  assert.equal(version, /^version = "(.*)"/m.exec(readFileSync(`${root}/../../Cargo.toml`, 'utf8'))?.[1]);
  assert.equal(dependencies, undefined);
});

test('each reason of the Rust client has a class', () => {
  const rust = ['src/reason.rs', 'binding/src/failure.rs'].map((file) => readFileSync(`${root}/../${file}`));
  const reasons = new Set(Array.from(rust.join().matchAll(/=>?[ {\n]+"([A-Z_]+)"/g), (match) => match[1]!));
  const classes = Object.values<typeof QuorateError>(internal('errors'));
  assert.deepEqual(new Set(classes.map((type) => type.reason)), reasons);
  const { toError } = internal('failure');
  for (const type of classes) assert.equal(toError({ reason: type.reason }).constructor, type);
  const newer = toError({ reason: 'NEWER' });
  assert.deepEqual([newer.constructor, newer.reason], [QuorateError, 'NEWER']);
});
