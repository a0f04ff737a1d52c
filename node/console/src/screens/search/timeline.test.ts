import { expect, test } from 'vitest';
import type { Matches } from '../../api/types';
import { highlights, timeline } from './timeline';

const message = (position: number, state: string, more: object) => ({
  position,
  state,
  published_at: `2026-01-01T00:00:0${position}Z`,
  headers: {},
  ...more,
});
const search = (text: string, messages: object[], status?: object) =>
  timeline(text, [{ queue: 'orders', subscription: 'default', complete: true, messages, status } as Matches]);
const positions = (steps: { position: number }[]) => steps.map((it) => it.position);
const parked = message(1, 'parked', { id: 'o-13', body: '{"order":"o-13"}' });

test('a finished exact match leads, not a parked message that contains the text', () => {
  const steps = search('o-1', [parked], message(2, 'done', {}));
  expect(positions(highlights(steps))).toEqual([2]);
  expect(positions(steps)).toEqual([2, 1]);
});

test('a whole word in the body leads', () => {
  const steps = search('o-1', [parked, message(2, 'ready', { body: '{"order":"o-1"}' })]);
  expect(positions(highlights(steps))).toEqual([2]);
});

test('without a whole match, partial ones are shown', () => {
  expect(positions(highlights(search('"o-(', [parked])))).toEqual([1]);
});
