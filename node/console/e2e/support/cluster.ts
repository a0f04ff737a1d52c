import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect } from '@playwright/test';
import { commit } from './grpc';

export function binary(): string {
  if (!process.env.QUORATE_BIN) throw new Error('set QUORATE_BIN to the quorate binary');
  return resolve(process.env.QUORATE_BIN);
}

/** 0 lets the system choose. */
let nextPort = Number(process.env.CONSOLE_FIRST_PORT ?? 0);

async function freeAddresses(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(nextPort && nextPort++, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const addresses = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return addresses;
}

const NAMES = ['n1', 'n2', 'n3'];
const DATA_NODES = ['d4', 'd5'];
const ALL = [...NAMES, ...DATA_NODES];
const LISTENERS = ['client', 'peer', 'http', 'mqtt'] as const;

/** Three nodes in separate processes, on free loopback ports. */
export class Cluster {
  readonly directory = mkdtempSync(join(tmpdir(), 'quorate-e2e-'));
  private addresses: string[] = [];
  private processes = new Map<string, ChildProcess>();

  private address(name: string, kind: (typeof LISTENERS)[number]) {
    return this.addresses[ALL.indexOf(name) * LISTENERS.length + LISTENERS.indexOf(kind)];
  }

  url = (name = 'n1') => `http://${this.address(name, 'http')}/`;
  mqttPort = () => Number(this.address('n1', 'mqtt')?.split(':')[1]);

  async start() {
    this.addresses = await freeAddresses(ALL.length * LISTENERS.length);
    await this.launch(NAMES);
  }

  addDataNodes = () => this.launch(DATA_NODES);

  private async launch(names: string[]) {
    for (const name of names) this.run(name);
    for (const name of names) {
      const status = () =>
        fetch(`${this.url(name)}v1/overview`).then(
          (response) => response.status,
          () => 0,
        );
      await expect.poll(status, { timeout: 60_000 }).toBe(200);
    }
  }

  run(name: string) {
    const options = {
      name,
      'data-dir': join(this.directory, name),
      'client-addr': this.address(name, 'client'),
      'peer-addr': this.address(name, 'peer'),
      'http-addr': this.address(name, 'http'),
      'mqtt-addr': this.address(name, 'mqtt'),
      ...(NAMES.includes(name)
        ? { bootstrap: NAMES.map((it) => `${it}=${this.address(it, 'peer')}`).join(',') }
        : { join: this.address('n1', 'peer'), zone: `zone-${name}` }),
      'voters-max': NAMES.length,
      log: 'error',
    };
    const flags = Object.entries(options).map(([option, value]) => `--${option}=${value}`);
    this.processes.set(name, spawn(binary(), ['serve', ...flags], { stdio: ['ignore', 'ignore', 'inherit'] }));
  }

  /** For what the HTTP API cannot set up. */
  cli(namespace: string, ...args: string[]) {
    const env = { QUORATE_ENDPOINT: `http://${this.address('n1', 'client')}`, QUORATE_NAMESPACE: namespace };
    execFileSync(binary(), args, { env });
  }

  /** Commits steps of fan-ins and events, or the record of a run. */
  async commit(namespace: string, ...parts: Buffer[]) {
    await commit(await this.leaderUrl(), namespace, parts);
  }

  /** For gRPC. */
  async leaderUrl() {
    const [leader] = await this.roles();
    return `http://${this.address(leader, 'client')}`;
  }

  async kill(name: string) {
    const child = this.processes.get(name);
    if (child?.kill('SIGKILL')) await once(child, 'exit');
  }

  /** The leader, then the followers. */
  async roles() {
    const { leader } = await (await fetch(`${this.url()}v1/cluster`)).json();
    return [leader, ...NAMES.filter((name) => name !== leader)] as [string, string, string];
  }

  async remove() {
    await Promise.all(ALL.map((name) => this.kill(name)));
    rmSync(this.directory, { recursive: true });
  }
}
