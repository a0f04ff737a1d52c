// What a message has to do with an event or a fan-in.
import type { Content, Progress } from '../api/types';
import { eventName, type Children } from './joins';

const EVENT_HEADER = 'quorate-event';
const TIMEOUT_HEADER = 'quorate-timeout';
/** That header on a waiter's message, which `waitOf` describes. */
const NO_EVENT = 'no event';

export interface Wait {
  name: string;
  /** `over`: nothing tells how it ended. `replaced`: it is the timer, and a later message goes on. */
  phase: 'waiting' | 'event' | 'timeout' | 'over' | 'replaced';
}

type Standing = Pick<Progress, 'state'> & { outcome?: string | null };

const header = (content: Content | undefined, name: string) => [content?.headers[name]].flat()[0];

/** What one message shows by itself. */
export function waitOf(id: string | null | undefined, progress: Standing, content?: Content): Wait | undefined {
  const name = eventName(id);
  if (name === undefined) return undefined;
  if (header(content, EVENT_HEADER) !== undefined) return { name, phase: 'event' };
  if (progress.state === 'delayed') return { name, phase: 'waiting' };
  // A signal cancels the timer, which then is done just like one that has fired.
  const hasFired = progress.state !== 'done' || progress.outcome === 'acknowledged' || !content?.delay_ms;
  return { name, phase: content && hasFired ? 'timeout' : 'over' };
}

/** Why a timeout published a message: a fan-in's missing children, or else the server's own words. */
export function timeoutOf(content: Content | undefined): Children | string | undefined {
  const value = header(content, TIMEOUT_HEADER);
  if (value === NO_EVENT) return undefined;
  const match = value?.match(/^(\d+) of (\d+) done; missing: (\d+(?:, \d+)*)(?:, \.\.\.)?$/);
  if (!match) return value;
  const [, done, of, missing = ''] = match;
  return { done: Number(done), of: Number(of), missing: missing.split(', ').map(Number) };
}
