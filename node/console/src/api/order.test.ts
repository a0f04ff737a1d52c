import { expect, test, vi } from 'vitest';
import { order } from './order';

const send = vi.hoisted(() => vi.fn());
vi.mock('./client', () => ({ send }));
vi.mock('./paths', () => ({ scoped: (_: string, query: unknown) => query }));
vi.mock('./find', () => ({ find: () => ({ load: async () => ({ subscriptions: [] }) }) }));

/** Searches waiters without a timer, given as their names and encoded messages. */
async function search(text: string, waiters: Record<string, string>) {
  const entries = Object.entries(waiters).map(([name, message]) => ({
    key: `event/${name}`,
    value: JSON.stringify({ waiting_without_timer: { queue: 'q', message: btoa(message) } }),
  }));
  send.mockImplementation(({ prefix }) => ({ entries: entries.filter((it) => it.key.startsWith(prefix)) }));
  const { joins, isCut } = await order(text).load();
  return { names: joins.map((it) => it.name), isCut };
}

test('a waiter without a timer is found by its key, a header’s value or a word of its body', async () => {
  const found = await search('o-1', {
    key: '\x12\x03o-1',
    repeatedHeader: '\x22\x08\x0a\x01h\x12\x03o-1\x22\x06\x0a\x01h\x12\x01x',
    longBodyAfterTtl: '\x48\xe8\x07\x2a\xc8\x01' + 'o-1'.padStart(200),
    partOfKey: '\x12\x05a o-1',
    partOfWord: '\x2a\x04o-13',
    headerName: '\x22\x05\x0a\x03o-1',
    subject: '\x1a\x03o-1',
    malformed: '\xff'.repeat(100_000),
  });
  expect(found).toEqual({ names: ['key', 'repeatedHeader', 'longBodyAfterTtl'], isCut: false });
});

test('many such waiters cut the search short, but do not displace a match by name', async () => {
  const many = Object.fromEntries(Array.from({ length: 30 }, (_, n) => [`a${n}`, '\x12\x03o-1']));
  const { names, isCut } = await search('o-1', { ...many, 'paid-o-1': '' });
  expect([names[0], names.length, isCut]).toEqual(['paid-o-1', 20, true]);
});
