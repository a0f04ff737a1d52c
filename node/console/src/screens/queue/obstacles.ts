import type { Content, Obstacle, Stats } from '../../api/types';
import { hasKey, keyLabel } from '../../lib/keys';

type Kind = Obstacle['kind'];
export type Figures = Pick<
  Stats,
  'ready' | 'leased' | 'retrying' | 'parked' | 'oldest_age_ms' | 'acknowledged_per_second'
>;

/** Messages stay parked until an operator acts. */
const PARKED: Kind[] = ['key_parked', 'blocked', 'parked'];
/** Hence each outweighs this many messages that will move on by themselves. */
const PARKED_WEIGHT = 10;
/** Their count leaves out the message that failed. */
const BEHIND_ONE: Kind[] = ['key_parked', 'blocked', 'retrying'];
const FAILING: Kind[] = ['alone', 'retrying', 'away', 'failed'];
/** Their `key` is a tenant: a value of `header`. */
export const LIMITS: Kind[] = ['concurrency_limit', 'rate_limit'];
/** A working subscription has these too, so they are trouble only if it has stalled. */
export const BUSY: Kind[] = ['held', 'active', 'leased', 'no_credit'];

/** They concern the whole queue, although partition 0 reports them. */
export const JOINS: Kind[] = ['step_rejected', 'fan_in'];

/** The same rule by which the overview calls a subscription stalled. */
export const isStalled = (stats: Figures) =>
  stats.ready + stats.leased > 0 && stats.acknowledged_per_second === 0 && stats.oldest_age_ms >= 60_000;

/** The API does not name a parked key that nothing waits behind. */
export const isUnnamedKey = (it: Obstacle): boolean => it.kind === 'key_parked' && !hasKey(it);

/** Replaces the unnamed keys by one last obstacle, whose count is the number of keys. */
function merged(obstacles: Obstacle[]): Obstacle[] {
  const others = obstacles.filter((it) => !isUnnamedKey(it));
  const count = obstacles.length - others.length;
  return count > 0 ? [...others, { kind: 'key_parked', count }] : others;
}

/** How many messages an obstacle holds up. Those that are no fault, or follow from another, count none. */
function size(it: Obstacle, stats: Figures): number {
  if (it.kind === 'paused' || it.kind === 'unavailable') return Infinity;
  if (it.kind === 'no_consumer') return stats.ready;
  if (isUnnamedKey(it) || ![...PARKED, ...FAILING].includes(it.kind)) return 0;
  return it.count + Number(BEHIND_ONE.includes(it.kind));
}

/** The API leaves a total out as soon as it names one key. It is added unless a key makes up half of it. */
function totals(obstacles: Obstacle[], stats: Figures): Obstacle[] {
  const total = (kind: Kind, count: number, parts: Kind[]): Obstacle[] => {
    const sizes = obstacles.filter((it) => parts.includes(it.kind)).map((it) => size(it, stats));
    const isMissing = sizes.length > 0 && !obstacles.some((it) => it.kind === kind);
    return isMissing && count > 2 * Math.max(...sizes) ? [{ kind, count }] : [];
  };
  return [
    ...total('parked', stats.parked, ['key_parked', 'blocked']),
    ...total('failed', stats.retrying, ['retrying']),
  ];
}

export type Ranked = Obstacle & { severity: 'bad' | 'warn' | 'info' | 'neutral' };

/** The obstacles with the largest problem first, whatever order the API gives. Those that only inform are neutral. */
export function ranked(obstacles: Obstacle[], stats: Figures): Ranked[] {
  const troubles: Kind[] = ['unavailable', 'paused', ...PARKED, ...FAILING, 'partitioning'];
  if (stats.ready > 0) troubles.push('no_consumer');
  troubles.push(...LIMITS);
  if (isStalled(stats)) troubles.push(...BUSY);
  troubles.push(...JOINS);
  const rank = ({ kind }: Obstacle) => (troubles.includes(kind) ? troubles.indexOf(kind) : troubles.length);
  const weight = (it: Obstacle) => size(it, stats) * (PARKED.includes(it.kind) ? PARKED_WEIGHT : 1);
  const severity = (kind: Kind) => {
    if (kind === 'unavailable' || PARKED.includes(kind)) return 'bad';
    if (kind === 'fan_in' || LIMITS.includes(kind)) return 'info';
    return troubles.includes(kind) ? 'warn' : 'neutral';
  };
  // A queue that waits for a fan-in has no messages, but is not finished.
  const isWaiting = obstacles.some((it) => it.kind === 'fan_in');
  return [...merged(obstacles), ...totals(obstacles, stats)]
    .filter((it) => !isWaiting || it.kind !== 'empty')
    .toSorted((a, b) => weight(b) - weight(a) || rank(a) - rank(b) || b.count - a.count)
    .map((it) => ({ ...it, severity: severity(it.kind) }));
}

/** The obstacle that keeps one ready message from being delivered. */
export function obstacleOf(message: Content & { position: number }, obstacles: Obstacle[]): Obstacle | undefined {
  function concerns(it: Obstacle): boolean {
    if (LIMITS.includes(it.kind))
      return !it.header || ([message.headers[it.header]].flat()[0] ?? '') === (it.key ?? '');
    if (!it.position) return true;
    return it.position < message.position && (!hasKey(it) || keyLabel(it) === keyLabel(message));
  }
  const kinds: Kind[] = ['blocked', 'retrying', 'paused', 'held', 'no_consumer', ...LIMITS, 'active', 'no_credit'];
  return kinds.flatMap((kind) => obstacles.filter((it) => it.kind === kind)).find(concerns);
}
