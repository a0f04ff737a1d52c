// A minimal gRPC client, for what HTTP cannot set up.
import { once } from 'node:events';
import { connect, type IncomingHttpHeaders } from 'node:http2';
import { expect } from '@playwright/test';

const varint = (n: number): number[] => (n < 128 ? [n] : [(n % 128) + 128, ...varint(Math.floor(n / 128))]);

export function field(number: number, value: number | string | Buffer): Buffer {
  if (typeof value === 'number') return Buffer.from([...varint(number * 8), ...varint(value)]);
  const bytes = Buffer.from(value);
  return Buffer.concat([Buffer.from([...varint(number * 8 + 2), ...varint(bytes.length)]), bytes]);
}

export const encode = (fields: Record<number, number | string | Buffer | undefined>): Buffer =>
  Buffer.concat(
    Object.entries(fields).flatMap(([number, value]) => (value === undefined ? [] : field(Number(number), value))),
  );

/** Reads a message that has only integers and nested bytes. A repeated field keeps its last value. */
export function decode(bytes: Buffer): Record<number, number | Buffer> {
  const fields: Record<number, number | Buffer> = {};
  let at = 0;
  const next = (): number => {
    const byte = bytes.readUInt8(at++);
    return byte < 128 ? byte : byte - 128 + 128 * next();
  };
  while (at < bytes.length) {
    const [tag, value] = [next(), next()];
    fields[tag >> 3] = tag % 8 === 2 ? bytes.subarray(at, (at += value)) : value;
  }
  return fields;
}

const PREFIX_BYTES = 5;

/** One call. `url` must be the leader's. */
export class Call {
  private session;
  private stream;
  private closed;
  private headers: IncomingHttpHeaders = {};
  private received = Buffer.alloc(0);

  constructor(url: string, method: string) {
    this.session = connect(url);
    this.stream = this.session.request({
      ':method': 'POST',
      ':path': `/quorate.v1.${method}`,
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    for (const part of ['response', 'trailers']) this.stream.on(part, (more) => Object.assign(this.headers, more));
    this.stream.on('data', (chunk: Buffer) => (this.received = Buffer.concat([this.received, chunk])));
    this.closed = once(this.stream, 'close').finally(() => this.session.close());
  }

  send(request: Buffer) {
    const prefix = Buffer.alloc(PREFIX_BYTES);
    prefix.writeUInt32BE(request.length, 1);
    this.stream.write(Buffer.concat([prefix, request]));
  }

  /** Skips responses until one has this field, and returns the field. */
  async receive(number: number): Promise<Buffer> {
    for (;;) {
      const end = PREFIX_BYTES + (this.received.length < PREFIX_BYTES ? 0 : this.received.readUInt32BE(1));
      if (this.received.length < end) {
        expect(this.stream.closed, String(this.headers['grpc-message'])).toBe(false);
        await Promise.race([once(this.stream, 'data'), this.closed]);
        continue;
      }
      const found = decode(this.received.subarray(PREFIX_BYTES, end))[number];
      this.received = this.received.subarray(end);
      if (found instanceof Buffer) return found;
    }
  }

  async end() {
    this.stream.end();
    await this.closed;
    expect(this.headers['grpc-status'], String(this.headers['grpc-message'])).toBe('0');
  }
}

/** Commits the parts in one transaction. */
export async function commit(url: string, namespace: string, parts: Buffer[]) {
  const call = new Call(url, 'Transactions/Transact');
  call.send(Buffer.concat([field(1, namespace), field(6, field(5, 1)), ...parts]));
  await call.end();
}
