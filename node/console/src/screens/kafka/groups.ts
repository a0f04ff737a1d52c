import type { KafkaOffset } from '../../api/types';

/** Offsets under one name, in the API's order. */
export function groupBy(offsets: KafkaOffset[], field: 'group' | 'topic'): [string, KafkaOffset[]][] {
  const found = new Map<string, KafkaOffset[]>();
  for (const it of offsets) {
    const known = found.get(it[field]);
    if (known) known.push(it);
    else found.set(it[field], [it]);
  }
  return [...found];
}

/** The sum over the partitions that answer. It is absent if it would pass off an unknown lag as 0. */
export function totalLag(offsets: KafkaOffset[]): { lag?: number; isComplete: boolean } {
  const isComplete = offsets.every((it) => typeof it.lag === 'number');
  const lag = offsets.reduce((sum, it) => sum + (it.lag ?? 0), 0);
  return { lag: isComplete || lag > 0 ? lag : undefined, isComplete };
}
