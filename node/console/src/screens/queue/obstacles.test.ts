import { expect, test } from 'vitest';
import type { Obstacle } from '../../api/types';
import { ranked, type Figures } from './obstacles';

function rank(kinds: Obstacle['kind'][], figures: Partial<Figures>): string[] {
  const stats = { ready: 0, leased: 0, oldest_age_ms: 0, acknowledged_per_second: 0, ...figures };
  const obstacles = kinds.map((kind) => ({ kind, count: 1 }));
  return ranked(obstacles, stats).map((it) => `${it.kind} ${it.severity}`);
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
