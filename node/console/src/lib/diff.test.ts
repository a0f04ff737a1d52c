import { expect, test } from 'vitest';
import { diffLines } from './diff';

const MARKS = { same: '', removed: '-', added: '+' };

test.each([
  ['abc', 'abc', 'abc'],
  ['', 'ab', '+a+b'],
  ['aa', 'a', 'a-a'],
  ['abcde', 'axcye', 'a-b+xc-d+ye'],
  ['abcd', 'bcda', '-abcd+a'],
])('%j becomes %j by %j', (before, after, expected) => {
  const lines = diffLines([...before], [...after]);
  expect(lines.map((line) => MARKS[line.kind] + line.text).join('')).toBe(expected);
});
