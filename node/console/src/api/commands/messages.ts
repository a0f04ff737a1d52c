import { duration } from '../../lib/units';
import { send } from '../client';
import { below, idPath, local, messagePath, queuePath, scoped, unlessDefault } from '../paths';
import type { NewMessage, Schemas, Source, UnparkRequest } from '../types';
import type { Command } from './command';

export const headerPairs = (headers: Schemas['Headers'] | null | undefined): [string, string][] =>
  Object.entries(headers ?? {}).flatMap(([name, values]) =>
    [values].flat().map((value): [string, string] => [name, value]),
  );

/** Sent as a batch of one, because HTTP headers cannot carry every key. */
export function publish(queue: string, message: NewMessage, idempotencyKey: string): Command {
  const headers = { 'Content-Type': 'application/vnd.quorate.batch+json', 'Idempotency-Key': idempotencyKey };
  const call = { method: 'POST', ...scoped(`${queuePath(queue)}/messages`), headers, json: { messages: [message] } };
  if (message.body_base64 || message.key_base64 || message.content_type) return { call };
  const options = {
    key: message.key ?? undefined,
    id: message.id ?? undefined,
    subject: message.subject ?? undefined,
    header: headerPairs(message.headers).map((pair) => pair.join('=')),
    delay: message.delay_ms ? duration.write(message.delay_ms) : undefined,
    ttl: message.ttl_ms ? duration.write(message.ttl_ms) : undefined,
    priority: message.priority || undefined,
  };
  return { call, cli: { name: 'publish', operands: [queue, message.body ?? ''], options } };
}

/** The node finds such a selection by a scan, which has no rate and no command line. */
export const isScan = (json: UnparkRequest): boolean => json.kind !== undefined || json.positions !== undefined;

export function unpark(action: 'redrive' | 'discard', source: Source, json: UnparkRequest): Command {
  const call = { method: 'POST', ...below(source, `parked/${action}`), json };
  if (isScan(json) || json.key_base64) return { call };
  const where = [];
  if (json.key) where.push(`key=${json.key}`);
  if (json.from_position) where.push(`position=${json.from_position}..${json.to_position}`);
  const options = { sub: unlessDefault(source.sub), where, rate: json.per_second };
  return { call, cli: { name: `parked ${action}`, operands: [source.queue], options } };
}

/** Repeats a redrive, a discard or their dry run until it has covered the whole queue. */
export async function unparkAll(
  action: 'redrive' | 'discard',
  source: Source,
  json: UnparkRequest,
  signal?: AbortSignal,
) {
  // Built once, so that every page goes to the same namespace.
  const { call } = unpark(action, source, json);
  const total = { messages: 0, background: false };
  let resume: number | undefined;
  do {
    const page = await send<Schemas['Unparked']>({ ...call, json: { ...json, resume } }, signal);
    total.messages += page.messages;
    total.background ||= page.background;
    resume = page.next ?? undefined;
  } while (resume);
  return total;
}

export const reschedule = (queue: string, position: number, at: string): Command => ({
  call: { method: 'PATCH', ...local(messagePath(queue, position)), json: { deliver_at: at } },
  cli: { name: 'delayed reschedule', operands: [queue, position], options: { at } },
});

export const cancelDelayed = (queue: string, position: number): Command => ({
  call: { method: 'DELETE', ...local(messagePath(queue, position)) },
  cli: { name: 'delayed cancel', operands: [queue, position] },
});

export const cancelById = (queue: string, id: string): Command => ({
  call: { method: 'DELETE', ...scoped(idPath(queue, id)) },
  cli: { name: 'message cancel', operands: [queue, id] },
});
