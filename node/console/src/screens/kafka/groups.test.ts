import { expect, test } from 'vitest';
import { totalLag } from './groups';

const total = (...lags: (number | null)[]) =>
  totalLag(lags.map((lag, partition) => ({ group: 'g', topic: 't', partition, offset: 0, end: lag, lag })));

test('an unavailable partition never counts as caught up', () => {
  expect(total(0, 0)).toEqual({ lag: 0, isComplete: true });
  expect(total(4, 5, null)).toEqual({ lag: 9, isComplete: false });
  expect(total(0, null)).toEqual({ lag: undefined, isComplete: false });
});
