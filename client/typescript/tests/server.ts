import { execFile, spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';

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

/** Starts a server that ends with this process, and does not keep it alive. */
function spawnServer(args: string[], cwd: string) {
  const child = spawn(quorate, args, {
    cwd,
    stdio: ['ignore', 'pipe', 'inherit'],
    env: { ...process.env, RUST_LOG: 'error' },
  });
  process.prependListener('exit', () => child.kill('SIGKILL'));
  child.unref();
  return child;
}

export async function startCluster(...flags: string[]) {
  const folder = scratch();
  const child = spawnServer(
    ['dev', '--nodes', '1', '--port-base', '0', '--data-dir', folder, ...flags],
    folder,
  );
  let endpoints = '';
  for await (const line of createInterface(child.stdout)) {
    if (line.startsWith('ready ')) endpoints = line.slice('ready '.length);
    const http = /health and metrics at (\S+)/.exec(line)?.[1];
    if (!http) continue;
    (child.stdout as Socket).unref();
    return { endpoints, http, folder, child };
  }
  throw new Error('the server ended before it was ready');
}

let shared: ReturnType<typeof startCluster> | undefined;
export const cluster = () => (shared ??= startCluster());

/** Returns the standard output. Fails unless the program exits by itself, with 0. */
export async function run(file: string, args: string[], cwd = root, env = {}, timeout = 240_000) {
  const options = { cwd, timeout, env: { ...process.env, FORCE_COLOR: '0', ...env } };
  return (await promisify(execFile)(file, args, options)).stdout;
}

/** Runs Node.js against the shared cluster. */
export async function node(args: string[], cwd = root) {
  return run(process.execPath, args, cwd, { QUORATE_ENDPOINT: (await cluster()).endpoints });
}
