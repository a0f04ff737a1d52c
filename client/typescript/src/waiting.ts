// Cancellation, and fairness towards the event loop.
import { performance } from 'node:perf_hooks';
import { setImmediate } from 'node:timers/promises';
import { ignore } from './failure';

export interface CallOptions {
  /** Stops waiting and rejects with the signal's reason. A change that was already sent may still apply. */
  signal?: AbortSignal | undefined;
}

const watchers = new WeakMap<AbortSignal, Set<() => void>>();

function notify(this: AbortSignal): void {
  for (const callback of watchers.get(this) ?? []) callback();
}

/** Returns a function that stops watching. Calls share a listener, since Node.js warns above ten. */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const callbacks = watchers.get(signal) ?? new Set();
  if (callbacks.size === 0) {
    watchers.set(signal, callbacks);
    signal.addEventListener('abort', notify);
  }
  callbacks.add(callback);
  return () => {
    callbacks.delete(callback);
    if (callbacks.size === 0) signal.removeEventListener('abort', notify);
  };
}

/** Calls `cancel` exactly if the caller does not get the outcome of `work`. */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined, cancel = ignore): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const abort = () => {
      unwatch();
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- the caller chose it
      reject(signal.reason);
      cancel();
    };
    const unwatch = onAbort(signal, abort);
    work.then(unwatch, unwatch);
    work.then(resolve, reject);
    if (signal.aborted) abort();
  });
}

const SLICE_MS = 5;
let sliceEnd = 0;
let turn: Promise<void> | undefined;

/** Awaiting this lets timers and I/O run every few milliseconds in a loop that never has to wait. */
export function yieldIfDue(): Promise<void> | undefined {
  if (performance.now() < sliceEnd) return undefined;
  return (turn ??= setImmediate().then(() => {
    turn = undefined;
    sliceEnd = performance.now() + SLICE_MS;
  }));
}
