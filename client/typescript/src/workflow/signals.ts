// Names runs and signals for the addon.
import * as check from '../check';
import { encode, json } from '../codec';
import type { Packer } from '../packer';
import type { RunId } from './results';

export interface SignalOptions {
  /** A run ignores any further signal with the same id. */
  signalId?: string;
}

/** @internal */
export function named(run: RunId, packer: Packer): unknown {
  const { id, key } = typeof run === 'string' ? { id: run, key: undefined } : (run ?? {});
  return [check.nonEmpty(id, "a run's id"), key === undefined ? null : check.blob(key, 'key', packer)];
}

/** @internal */
export function signalOf(run: RunId, event: string, value: unknown, id: unknown, packer: Packer): object {
  return {
    run: named(run, packer),
    event: check.nonEmpty(event, 'event'),
    id,
    json: encode(json(), value ?? null),
  };
}
