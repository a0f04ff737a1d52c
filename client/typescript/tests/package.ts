import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readdirSync, readFileSync } from 'node:fs';
import { checkProject } from './installed';
import { root, run, scratch } from './server';

void test('the tarball installs and works outside the checkout', async () => {
  const [packed, project] = [scratch(), scratch()];
  const name = (await run('npm', ['pack', '--silent', '--pack-destination', packed], root, {}, 0)).trim();
  assert.ok(readFileSync(`${root}/../../docs/typescript.md`, 'utf8').includes(`/${name}`));
  await run('npm', ['install', '--prefix', project, '--offline', '--no-audit', `${packed}/${name}`], project);
  const files = ['LICENSE-APACHE', 'LICENSE-MIT', 'README.md', 'addon', 'dist', 'package.json'];
  assert.deepEqual(readdirSync(`${project}/node_modules/@quorate/client`).sort(), files);
  await checkProject(project);
});
