import { expect, test } from 'vitest';
import { joinOf, stateAt } from './joins';
import { timeoutOf, waitOf } from './waits';
import { isPartOf } from './words';

const record = (key: string, json: unknown, expires_at?: string) =>
  joinOf({ key, version: 1, value: JSON.stringify(json), expires_at });
const children = { of: 3, remaining: 1, done: 'BQ==', queue: 'albums' };

test('a fan-in’s bit set names its missing children', () => {
  const open = { name: 'a/7', state: 'open', queue: 'albums', children: { done: 2, of: 3, missing: [1] } };
  expect(record('fan-in/a/7', { fan_in: children })).toMatchObject({ ...open, until: undefined });
  expect(record('fan-in/a/7', { timed_fan_in: { children, timeout: { due_ms: 1000 } } })).toMatchObject({
    ...open,
    until: '1970-01-01T00:00:01.000Z',
  });
  expect(record('fan-in/a', { expired_fan_in: children })?.state).toBe('timed_out');
  expect(record('fan-in/a', { fan_in: { of: 3, done: 'Bw==' } })?.state).toBe('complete');
  expect(record('fan-in/a', { fan_in: { of: 10, done: '/wI=' } })?.children?.missing).toEqual([8]);
  expect(record('fan-in/a', { fan_in: { of: 100_000, done: '' } })?.children?.missing).toHaveLength(10);
});

test('an event’s record has its state and value', () => {
  expect(record('event/a', 'delivered')?.state).toBe('delivered');
  expect(record('event/a', { early: '"anna"' })).toMatchObject({ state: 'early', value: '"anna"' });
  expect(record('event/a', { late: '5' })).toMatchObject({ state: 'late', value: '5' });
});

test('a waiter times out seven days before its record expires', () => {
  const join = record('event/a', { waiting: { queue: 'q', due_ms: 0 } }, '2026-01-09T00:00:00Z');
  const at = (time: string) => join && stateAt(join, Date.parse(time));
  expect([at('2026-01-01T23:59:59Z'), at('2026-01-02T00:00:00Z')]).toEqual(['waiting', 'timed_out']);
});

test.each([
  ['event/a', 'relayed'],
  ['fan-in/a', 'relayed'],
  ['fan-in/a', 'delivered'],
  ['event/a', null],
  ['event/a', { fan_in: children }],
  ['event/a', { waiting: { queue: 'q', due_ms: 1e30 } }],
  ['fan-in/a', { fan_in: { of: 1e12, done: '' } }],
  ['fan-in/a', { fan_in: { of: 3, done: '!' } }],
  ['other/a', { fan_in: children }],
])('%s with %j is no record', (key, json) => {
  expect(record(key, json)).toBeUndefined();
});

test('a name matches by whole parts', () => {
  const names = ['o-1', 'paid-o-1', 'o-1/paid', 'o-13', 'foo-1'];
  expect(names.filter((it) => isPartOf(it, 'o-1'))).toEqual(['o-1', 'paid-o-1', 'o-1/paid']);
});

test('a message shows how its wait stands', () => {
  const timer = { headers: {}, delay_ms: 5 };
  expect(waitOf('order', { state: 'delayed' }, timer)).toBeUndefined();
  expect(waitOf('event/a', { state: 'delayed' })).toEqual({ name: 'a', phase: 'waiting' });
  expect(waitOf('event/a', { state: 'ready' }, timer)?.phase).toBe('timeout');
  expect(waitOf('event/a', { state: 'done' }, { headers: { 'quorate-event': 'null' } })?.phase).toBe('event');
  expect(waitOf('event/a', { state: 'done' }, timer)?.phase).toBe('over');
  expect(waitOf('event/a', { state: 'ready' })?.phase).toBe('over');
});

test('a timeout’s header is a fan-in’s only if it counts children', () => {
  const of = (value: string) => timeoutOf({ headers: { 'quorate-timeout': value } });
  expect(of('2 of 30 done; missing: 1, 4, ...')).toEqual({ done: 2, of: 30, missing: [1, 4] });
  expect(of('has had a waiter already')).toBe('has had a waiter already');
  expect(timeoutOf({ headers: {} })).toBeUndefined();
});
