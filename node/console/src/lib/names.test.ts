import { expect, test } from 'vitest';
import { isQueueName } from './names';

test('a queue name has up to 240 bytes of printable characters', () => {
  for (const name of ['a', '...', '-a b/../%#?"<i>', 'я'.repeat(120)]) expect(isQueueName(name), name).toBe(true);
  for (const name of ['', '.', '..', '$exchanges', ' a', 'a ', 'a\tb', 'я'.repeat(121)])
    expect(isQueueName(name), name).toBe(false);
});
