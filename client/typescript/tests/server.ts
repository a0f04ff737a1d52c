import { type ChildProcess, execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { TestCluster } from '@quorate/client/testing';

export const root = join(__dirname, '../..');
export const quorate = process.env.QUORATE_BIN ?? 'quorate';

// The developer's own cluster and credentials must stay out of the tests.
for (const name of ['ENDPOINT', 'NAMESPACE', 'TOKEN_FILE', 'CA_CERT', 'CLIENT_CERT', 'CLIENT_KEY']) {
  delete process.env[`QUORATE_${name}`];
}
process.setMaxListeners(30);
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

export function scratch(): string {
  const folder = mkdtempSync(join(tmpdir(), 'quorate-typescript-'));
  process.on('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}

export const serverOf = (of: TestCluster) => (of as unknown as { child: ChildProcess }).child;

let shared: Promise<TestCluster> | undefined;
export const cluster = () => (shared ??= TestCluster.start());
export const endpoints = async () => (await cluster()).endpoints.join();

/** Returns the standard output. Fails unless the program exits by itself, with 0. */
export async function run(file: string, args: string[], cwd = root, env = {}, timeout = 240_000) {
  const options = { cwd, timeout, env: { ...process.env, FORCE_COLOR: '0', ...env } };
  return (await promisify(execFile)(file, args, options)).stdout;
}

/** Runs Node.js against the shared cluster. */
export async function node(args: string[], cwd = root) {
  return run(process.execPath, args, cwd, { QUORATE_ENDPOINT: await endpoints() });
}
