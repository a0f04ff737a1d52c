import { duration } from '../../lib/units';
import { local } from '../paths';
import type { Schemas } from '../types';
import type { Command } from './command';

/** A transaction carries any key and any bytes, which a URL and a text body do not. Version 0 means a new key. */
const guarded = (put: Schemas['Put'], version: number) => ({
  method: 'POST',
  ...local('transact'),
  json: { require: [{ key: put.key, version }], put: [put] } satisfies Schemas['TransactRequest'],
});

export function putEntry(put: Schemas['Put'], version: number): Command {
  const call = guarded(put, version);
  if (typeof put.value !== 'string') return { call };
  const options = { 'if-version': version, ttl: put.ttl_ms ? duration.write(put.ttl_ms) : undefined };
  return { call, cli: { name: 'kv put', operands: [put.key, put.value], options } };
}

export const deleteEntry = (key: string, version: number): Command => ({
  call: guarded({ key, delete: true }, version),
  cli: { name: 'kv delete', operands: [key], options: { 'if-version': version } },
});
