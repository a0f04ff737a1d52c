import { toBase64, type Bytes } from '../lib/bytes';
import { path } from '../lib/query';
import { route } from '../state/route.svelte';
import { send, urlOf, type Call } from './client';
import { query, type Query } from './reads';

export interface SchemaVersion {
  version: number;
  id: number;
  /** Absent for Avro. */
  schemaType?: string;
  schema: string;
  references?: { name: string; subject: string; version: number }[];
}

const call = (rest: string): Call => ({ root: 'registry', path: path`${route.namespace}/` + rest });

export const subjects = () => query<string[]>(call('subjects'));
export const versions = (subject: string) => query<number[]>(call(path`subjects/${subject}/versions`));
export const version = (subject: string, number: number) =>
  query<SchemaVersion>(call(path`subjects/${subject}/versions/${number}`));

/** The JSON text of a body that names a registered schema. `name` identifies the message. */
export function decoded(name: string, body: Bytes): Query<{ json: string | null }> | undefined {
  if (body.length < 5 || body[0] !== 0) return undefined;
  const decode = { ...call('decode'), method: 'POST', json: { body: toBase64(body) } };
  return { id: `${urlOf(decode)} ${name}`, load: (signal) => send(decode, signal) };
}
