import { expect, test } from 'vitest';
import type { Grant } from '../api/types';
import { permits } from './grants';

test.each<[Partial<Grant>, boolean]>([
  [{}, true],
  [{ namespace: '*', pattern: 'check*' }, true],
  [{ pattern: 'other', permissions: ['admin'] }, true],
  [{ namespace: 'other', permissions: ['admin'] }, false],
  [{ pattern: 'check' }, false],
  [{ permissions: ['manage'] }, false],
  [{ resource: 'key' }, false],
])('a grant with %j permits publishing: %s', (change, expected) => {
  const grant: Grant = { namespace: 'shop', pattern: 'checkout', permissions: ['publish'], ...change };
  expect(permits([grant], 'shop', 'publish', 'checkout')).toBe(expected);
});
