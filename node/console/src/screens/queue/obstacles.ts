import type { Obstacle, Stats } from '../../api/types';
import { hasKey } from '../../lib/keys';

type Kind = Obstacle['kind'];
export type Figures = Pick<Stats, 'ready' | 'leased' | 'oldest_age_ms' | 'acknowledged_per_second'>;

/** Messages stay parked until an operator acts. */
const PARKED: Kind[] = ['key_parked', 'blocked', 'parked'];
const FAILING: Kind[] = ['alone', 'retrying', 'away', 'failed'];
/** A working subscription has these too, so they are trouble only if it has stalled. */
export const BUSY: Kind[] = ['held', 'active', 'leased', 'no_credit'];

/** The same rule by which the overview calls a subscription stalled. */
const isStalled = (stats: Figures) =>
  stats.ready + stats.leased > 0 && stats.acknowledged_per_second === 0 && stats.oldest_age_ms >= 60_000;

/** The API does not name a parked key that nothing waits behind. */
export const isUnnamedKey = (it: Obstacle): boolean => it.kind === 'key_parked' && !hasKey(it);

/** Replaces the unnamed keys by one last obstacle, whose count is the number of keys. */
function merged(obstacles: Obstacle[]): Obstacle[] {
  const others = obstacles.filter((it) => !isUnnamedKey(it));
  const count = obstacles.length - others.length;
  return count > 0 ? [...others, { kind: 'key_parked', count }] : others;
}

/** The obstacles with the one to act on first, whatever order the API gives. Those that only inform are neutral. */
export function ranked(obstacles: Obstacle[], stats: Figures): (Obstacle & { severity: 'bad' | 'warn' | 'neutral' })[] {
  const troubles: Kind[] = ['paused', ...PARKED, ...FAILING];
  if (stats.ready > 0) troubles.push('no_consumer');
  if (isStalled(stats)) troubles.push(...BUSY);
  const rank = ({ kind }: Obstacle) => (troubles.includes(kind) ? troubles.indexOf(kind) : troubles.length);
  return merged(obstacles)
    .toSorted((a, b) => rank(a) - rank(b))
    .map((it) => ({
      ...it,
      severity: PARKED.includes(it.kind) ? 'bad' : troubles.includes(it.kind) ? 'warn' : 'neutral',
    }));
}
