import { expect, test } from 'vitest';
import { applyDraft, cliOptions, draftOf } from './draft';
import { DELIVERY, STORAGE } from './fields';

const settings = {
  lease_ms: 30_000,
  jitter_percent: 0,
  max_attempts: 3,
  on_exhausted: 'block',
  filter: { subject: 'a.*', headers: { h: 'v' } },
};

test('an edit keeps what it does not touch', () => {
  const draft = { ...draftOf(DELIVERY, settings), lease_ms: '2m', 'filter.subject': 'b.>' };
  expect(applyDraft(DELIVERY, settings, draft)).toEqual({
    ...settings,
    lease_ms: 120_000,
    filter: { subject: 'b.>', headers: { h: 'v' } },
  });
  expect(cliOptions(DELIVERY, settings, draft, false)).toEqual({ lease: '2m', filter: 'b.>', forward: [] });
});

test('removing a limit removes its policy', () => {
  const draft = { ...draftOf(DELIVERY, settings), max_attempts: '' };
  expect(applyDraft(DELIVERY, settings, draft).on_exhausted).toBeUndefined();
  expect(cliOptions(DELIVERY, settings, draft, false)['max-attempts']).toBe('0');
});

test('an unlimited retention count is a word in the form, and a number in requests', () => {
  const kept = { retain: { count: 9_007_199_254_740_991 } };
  const draft = draftOf(STORAGE, kept);
  expect(draft['retain.count']).toBe('unlimited');
  expect(applyDraft(STORAGE, {}, draft)).toEqual(kept);
  expect(cliOptions(STORAGE, {}, draft, false).retain).toEqual(['count:9007199254740991']);
});
