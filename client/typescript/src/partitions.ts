import { isUint8Array } from 'node:util/types';
import { loadAddon } from './addon';
import * as check from './check';

/** The partition of a key in a queue with so many partitions, as Kafka's Java client computes it. */
export function partitionOf(key: string | Uint8Array, partitions: number): number {
  const bytes = isUint8Array(key) ? key : Buffer.from(check.string(key, 'key'));
  return loadAddon().partitionOf(bytes, check.partitions(partitions, 'partitions'));
}
