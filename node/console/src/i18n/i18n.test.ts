import { expect, test } from 'vitest';
import { en } from './en';
import { ru } from './ru';
import { fill } from './template';

test('both languages use the same values', () => {
  const names = (text: string) => new Set(text.match(/\{\w+/g));
  for (const key of Object.keys(en) as (keyof typeof en)[]) expect(names(ru[key]), key).toEqual(names(en[key]));
});

test('plurals follow the language', () => {
  const russian = [1, 3, 11, 21].map((n) => fill('{n#ключ/ключа/ключей}', { n }, 'ru'));
  expect(russian).toEqual(['1 ключ', '3 ключа', '11 ключей', '21 ключ']);
  expect(fill('{n#key/keys} {n?is/are}', { n: 1200 }, 'en')).toBe('1,200 keys are');
});
