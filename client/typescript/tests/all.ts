// Runs the test files in one process, so that they share a cluster. Each also runs alone.
import { readdirSync } from 'node:fs';
import { createRequire } from 'node:module';
import { root } from './server';

for (const name of readdirSync(`${root}/tests`)) {
  if (name.endsWith('.test.ts')) createRequire(__filename)(`./${name.replace(/ts$/, 'js')}`);
}
