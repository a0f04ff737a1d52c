// Loads the native module on first use, so that error classes and codecs work without it.
import { existsSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { ConfigError } from './errors';
import { describe } from './failure';

export type RawReply = string | [ok: boolean, json: string, data: Buffer];
export type Pending = [Promise<RawReply>, { abort(): void }];

export interface NativeEngine {
  call(op: string, json: string, data?: Buffer): RawReply | Pending;
  close(): void;
}

interface Addon {
  Engine: new (options: string) => NativeEngine;
  partitionOf(key: Uint8Array, partitions: number): number;
}

export function loadAddon(): Addon {
  const [folder, platform] = [join(__dirname, '../addon'), `${process.platform}-${process.arch}`];
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- addons cannot be imported
    return require(join(folder, `${platform}.node`)) as Addon;
  } catch (cause) {
    const built = existsSync(folder) ? readdirSync(folder).map((file) => basename(file, '.node')) : [];
    const problem = built.includes(platform)
      ? describe(cause)
      : `the package was built for ${built.join(', ') || 'no platform'}`;
    throw new ConfigError(`@quorate/client cannot load its addon on ${platform}: ${problem}`, {
      action: 'run `npm pack` in client/typescript on this platform, install that, and do not bundle it',
      cause,
    });
  }
}
