import { expect, test } from 'vitest';
import { track, type OpenCall } from './calls';

function after(...kinds: string[]) {
  const open = new Map<string, OpenCall>();
  for (const kind of kinds) track(open, [{ kind, name: 'bank#1', queue: 'bank', id: 'm-1' }]);
  return open.get('bank#1');
}

test('a call is open until its outcome or a restart', () => {
  expect(after('called', 'signal')).toEqual({ step: 'bank#1', queue: 'bank', id: 'm-1', isMissing: false });
  for (const kind of ['returned', 'rejected', 'started']) expect(after('called', kind)).toBeUndefined();
});

test('a message is missing until it is published again', () => {
  expect(after('called', 'missing')?.isMissing).toBe(true);
  expect(after('called', 'missing', 'resume', 'called')?.isMissing).toBe(false);
});
