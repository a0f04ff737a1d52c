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

/** The JSON text of a body that names a registered schema, or whose queue has one. `name` identifies the message. */
export function decoded(queue: string, name: string, body: Bytes): Query<{ json: string | null }> {
  const decode = { ...call('decode'), method: 'POST', json: { queue, body: toBase64(body) } };
  return { id: `${urlOf(decode)} ${name}`, load: (signal) => send(decode, signal) };
}
