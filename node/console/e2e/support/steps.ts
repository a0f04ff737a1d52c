// Only gRPC starts a fan-in or a wait. The field numbers are those of `transactions.proto` and `message.proto`.
import { once } from 'node:events';
import { connect, type IncomingHttpHeaders } from 'node:http2';
import { expect } from '@playwright/test';

const varint = (n: number): number[] => (n < 128 ? [n] : [(n % 128) + 128, ...varint(Math.floor(n / 128))]);

function field(number: number, value: number | string | Buffer): Buffer {
  if (typeof value === 'number') return Buffer.from([...varint(number * 8), ...varint(value)]);
  const bytes = Buffer.from(value);
  return Buffer.concat([Buffer.from([...varint(number * 8 + 2), ...varint(bytes.length)]), bytes]);
}

const encode = (fields: Record<number, number | string | Buffer>): Buffer =>
  Buffer.concat(Object.entries(fields).map(([number, value]) => field(Number(number), value)));

/** Where a step's message goes, and what it holds. */
interface Then {
  queue: string;
  body: string;
  key?: string;
}

const then = ({ queue, body, key = '' }: Then, id = '') => ({ 6: queue, 7: encode({ 1: id, 2: key, 5: body }) });

export const child = (name: string, index: number, of: number, next: Then) =>
  encode({ 1: 1, 2: `fan-in/${name}`, 3: index, 4: of, ...then(next) });

export const fanInTimeout = (name: string, of: number, timeoutMs: number, next: Then) =>
  encode({ 1: 2, 2: `fan-in/${name}`, 4: of, 5: timeoutMs, ...then(next) });

export const wait = (name: string, timeoutMs: number, next: Then) =>
  encode({ 1: 3, 2: `event/${name}`, 5: timeoutMs, ...then(next, `event/${name}`) });

/** Commits the steps in one transaction. `url` must be the leader's. */
export async function commit(url: string, namespace: string, steps: Buffer[]) {
  const request = Buffer.concat([field(1, namespace), field(6, field(5, 1)), ...steps.map((it) => field(13, it))]);
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(request.length, 1);
  const session = connect(url);
  try {
    const stream = session.request({
      ':method': 'POST',
      ':path': '/quorate.v1.Transactions/Transact',
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    const headers: IncomingHttpHeaders = {};
    for (const part of ['response', 'trailers']) stream.on(part, (more) => Object.assign(headers, more));
    await once(stream.end(Buffer.concat([prefix, request])).resume(), 'close');
    expect(headers['grpc-status'], String(headers['grpc-message'])).toBe('0');
  } finally {
    session.close();
  }
}
