// Only gRPC starts a fan-in or a wait. The field numbers are those of `transactions.proto` and `message.proto`.
import { encode, field } from './grpc';

/** A part of a transaction. */
const join = (fields: Parameters<typeof encode>[0]) => field(13, encode(fields));

/** Where a step's message goes, and what it holds. */
interface Then {
  queue: string;
  body: string;
  key?: string;
}

const then = ({ queue, body, key = '' }: Then, id = '') => ({ 6: queue, 7: encode({ 1: id, 2: key, 5: body }) });

export const child = (name: string, index: number, of: number, next: Then) =>
  join({ 1: 1, 2: `fan-in/${name}`, 3: index, 4: of, ...then(next) });

export const fanInTimeout = (name: string, of: number, timeoutMs: number, next: Then) =>
  join({ 1: 2, 2: `fan-in/${name}`, 4: of, 5: timeoutMs, ...then(next) });

export const wait = (name: string, timeoutMs: number, next: Then) =>
  join({ 1: 3, 2: `event/${name}`, 5: timeoutMs, ...then(next, `event/${name}`) });
