import { expect, test } from 'vitest';
import type { Obstacle } from '../../api/types';
import { obstacleOf, ranked, type Figures } from './obstacles';

const IDLE = { ready: 0, leased: 0, retrying: 0, parked: 0, oldest_age_ms: 0, acknowledged_per_second: 0 };

function rank(kinds: Obstacle['kind'][], figures: Partial<Figures>): string[] {
  const obstacles = kinds.map((kind) => ({ kind, count: 1, key: 'k' }));
  return ranked(obstacles, { ...IDLE, ...figures }).map((it) => `${it.kind} ${it.severity}`);
}

test('a missing consumer does not hide a parked key', () => {
  expect(rank(['no_credit', 'no_consumer', 'key_parked'], { ready: 5 })).toEqual([
    'key_parked bad',
    'no_consumer warn',
    'no_credit neutral',
  ]);
});

test('a missing consumer is no trouble while nothing is ready', () => {
  expect(rank(['no_consumer'], {})).toEqual(['no_consumer neutral']);
});

test('a held message is trouble only once the subscription has stalled', () => {
  const old = { leased: 1, oldest_age_ms: 90_000 };
  expect(rank(['no_credit', 'held'], old)).toEqual(['held warn', 'no_credit warn']);
  expect(rank(['held'], { ...old, acknowledged_per_second: 3 })).toEqual(['held neutral']);
});

test('the largest problem leads', () => {
  const keys: Obstacle[] = [1, 7].map((count) => ({ kind: 'key_parked', count, key: `k${count}` }));
  const lead = (figures: Partial<Figures>, ...others: Obstacle[]) =>
    ranked([...keys, ...others], { ...IDLE, ...figures })[0];
  expect(lead({ parked: 10 })).toMatchObject({ key: 'k7' });
  expect(lead({ parked: 129 })).toMatchObject({ kind: 'parked', count: 129 });
  expect(lead({ parked: 10, retrying: 900 }, { kind: 'retrying', count: 0 })).toMatchObject({
    kind: 'failed',
    count: 900,
  });
  expect(lead({ parked: 10, ready: 900 }, { kind: 'no_consumer', count: 0 })?.kind).toBe('no_consumer');
  expect(lead({ parked: 129 }, { kind: 'paused', count: 0 })?.kind).toBe('paused');
  expect(lead({ parked: 10 }, { kind: 'rate_limit', count: 900 })).toMatchObject({ key: 'k7' });
});

test('a message waits only for its own key and tenant', () => {
  const obstacles: Obstacle[] = [
    { kind: 'rate_limit', count: 1, header: 'tenant', key: 'acme' },
    { kind: 'blocked', count: 1, position: 3, key: 'a' },
  ];
  const cause = (key: string, tenant: string) => obstacleOf({ position: 5, key, headers: { tenant } }, obstacles)?.kind;
  expect([cause('a', 'acme'), cause('b', 'acme'), cause('acme', 'a')]).toEqual(['blocked', 'rate_limit', undefined]);
});

test('a queue that waits for a fan-in is not finished, and a fault still leads', () => {
  expect(rank(['no_consumer', 'fan_in', 'empty'], {})).toEqual(['fan_in info', 'no_consumer neutral']);
  expect(rank(['fan_in', 'step_rejected', 'parked'], {})).toEqual(['parked bad', 'step_rejected warn', 'fan_in info']);
});
