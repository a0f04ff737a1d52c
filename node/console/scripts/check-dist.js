// Proves that the committed bundle is what the sources build, and that it is within the size budget.
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { build } from 'vite';

const FILES = ['console.css', 'console.js', 'favicon.svg', 'index.html'];
const BUDGET_KIB = 150;

const fresh = mkdtempSync(join(tmpdir(), 'quorate-console-'));
try {
  await build({ logLevel: 'warn', build: { outDir: fresh } });
  for (const directory of [fresh, 'dist']) {
    assert.deepEqual(readdirSync(directory).sort(), FILES, `the node serves exactly these files, unlike ${directory}`);
  }
  let kib = 0;
  for (const file of FILES) {
    const committed = readFileSync(join('dist', file));
    assert(committed.equals(readFileSync(join(fresh, file))), `dist/${file} is out of date: run "npm run build"`);
    kib += gzipSync(committed).length / 1024;
  }
  assert(kib <= BUDGET_KIB, `the bundle has ${kib.toFixed(1)} KiB gzipped, more than ${BUDGET_KIB}`);
  console.log(`dist/ matches the sources: ${kib.toFixed(1)} of ${BUDGET_KIB} KiB gzipped`);
} finally {
  rmSync(fresh, { recursive: true });
}
