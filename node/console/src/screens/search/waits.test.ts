import { expect, test } from 'vitest';
import type { Matches } from '../../api/types';
import type { Join } from '../../lib/joins';
import { highlights, timeline } from './timeline';
import { withTimer, withWaits } from './waits';

const id = 'event/paid-o-1';
const START = Date.parse('2026-01-01T00:00:00Z');
const at = (position: number, more: object) => ({
  position,
  state: 'done',
  published_at: new Date(START + position).toISOString(),
  ...more,
});
const timer = at(1, { id, headers: {}, delay_ms: 1000, body: '7' });
const woken = at(2, { id, headers: { 'quorate-event': '1' }, body: '7' });
const record = (state: Join['state']): Join => ({ key: id, name: 'paid-o-1', state, queue: 'q', hasTimer: true });

function search(found: { messages?: object[]; status?: object }, state?: Join['state'], now = START + 5000) {
  const subscriptions = [{ queue: 'q', subscription: 'default', complete: true, messages: [], ...found } as Matches];
  return withWaits(timeline('o-1', [], [{ id, found: { subscriptions } }]), state ? [record(state)] : [], now);
}
const phases = (...given: Parameters<typeof search>) => search(...given).map((it) => it.wait?.phase);

test('a wait of which only the status is left stays, and its record tells how it ended', () => {
  const status = at(2, { outcome: 'acknowledged' });
  expect(highlights(search({ status }, 'delivered'))).toMatchObject([{ id, isWhole: true, wait: { phase: 'event' } }]);
  expect(phases({ status }, 'waiting')).toEqual(['timeout']);
  expect(phases({ status }, 'late')).toEqual(['timeout']);
  expect(phases({ status })).toEqual(['over']);
  expect(phases({ status: at(1, { outcome: 'cancelled' }) }, 'waiting')).toEqual(['over']);
});

test('a timer that a signal replaced is no timeout', () => {
  expect(phases({ messages: [timer, woken] })).toEqual(['replaced', 'event']);
  expect(phases({ messages: [timer] }, 'delivered')).toEqual(['replaced']);
  expect(phases({ messages: [timer] }, 'waiting')).toEqual(['timeout']);
  expect(phases({ messages: [timer] }, 'waiting', START + 500)).toEqual(['over']);
});

test('a message that only mentions the event is left out', () => {
  expect(phases({ messages: [at(1, { headers: {}, body: `${id}3` })] })).toEqual([]);
});

test('the timer corrects its record', () => {
  const due_at = '2026-02-01T00:00:00Z';
  const corrected = (status: object) => withTimer(record('waiting'), search({ status }, 'waiting'));
  expect(corrected(at(1, { state: 'delayed', due_at }))).toMatchObject({ state: 'waiting', until: due_at });
  expect(corrected(at(1, { state: 'ready' })).state).toBe('timed_out');
  expect(corrected(at(1, { outcome: 'cancelled' })).state).toBe('ended');
});
