// The message of a waiter without a timer. It is in no queue, so the server's search omits it.
import type { Content, Entry } from '../api/types';
import { exactText, fromBase64, type Bytes } from './bytes';

/** The values of a length-delimited Protobuf field. A `Message` has only those and varints. */
function field(bytes: Bytes, number: number): Bytes[] {
  let at = 0;
  const varint = (): number => {
    const byte = bytes[at++] ?? 0;
    return byte < 128 ? byte : byte - 128 + 128 * varint();
  };
  const values = [];
  while (at < bytes.length) {
    const [tag, length] = [varint(), varint()];
    if (tag % 8 !== 2) continue;
    if (tag >> 3 === number) values.push(bytes.subarray(at, at + length));
    at += length;
  }
  return values;
}

const text = (bytes: Bytes, number: number) => field(bytes, number).map(exactText).at(-1);

/** The searchable parts of a record's message, by the field numbers of `message.proto`. */
export function keptMessage({ value }: Entry): Content | undefined {
  try {
    const base64: unknown = JSON.parse(value ?? '').waiting_without_timer?.message;
    if (typeof base64 !== 'string') return undefined;
    const bytes = fromBase64(base64);
    const headers: Record<string, string[]> = Object.create(null);
    for (const it of field(bytes, 4)) (headers[text(it, 1) ?? ''] ??= []).push(text(it, 2) ?? '');
    return { key: text(bytes, 2), headers, body: text(bytes, 5) };
  } catch {
    // Users can write anything to the key.
    return undefined;
  }
}
