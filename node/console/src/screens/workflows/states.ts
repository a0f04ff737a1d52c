import type { RunState } from '../../api/types';

/** The tone of each state, in the order of lists. */
export const TONES = {
  queued: 'neutral',
  running: 'info',
  waiting: 'neutral',
  parked: 'bad',
  failed: 'warn',
  cancelled: 'neutral',
  completed: 'good',
} as const satisfies Record<RunState, string>;

export const STATES = Object.keys(TONES) as RunState[];

/** Only the counts of these states stand out. */
export const alarmOf = (state: RunState) => (state === 'parked' || state === 'failed' ? TONES[state] : undefined);

export const isFinished = (state: RunState): boolean => ['failed', 'cancelled', 'completed'].includes(state);
