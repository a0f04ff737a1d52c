import { untrack } from 'svelte';
import { asApiError, type ApiError } from '../api/client';
import type { Query } from '../api/reads';

const TIMEOUT_MS = 15_000;
const RETRY_MS = 2000;
/** A slow query, such as a deep search, is repeated less often, so that an open tab does not keep the leader busy. */
const REST_FACTOR = 4;

export interface Polled<T> {
  readonly data: T | undefined;
  readonly error: ApiError | undefined;
}

let generation = $state(0);

/** Reloads everything on the screen. Requests in flight are dropped, since they may predate a change. */
export function refresh() {
  generation += 1;
}

/**
 * Keeps a query's result current while the calling component lives and the tab is visible.
 * The interval starts when a request ends, so requests never overlap. An interval of 0 loads once.
 */
export function poll<T>(source: () => Query<T> | undefined, intervalMs = 2000): Polled<T> {
  const query = $derived(source());
  const id = $derived(query?.id);
  const round = $derived(id === undefined ? undefined : `${generation} ${id}`);
  let result = $state.raw<{ id: string; data?: T; error?: ApiError }>();

  $effect(() => {
    const current = round === undefined ? undefined : untrack(() => query);
    if (!current) return;
    const stop = new AbortController();
    let timer: ReturnType<typeof setTimeout>;

    const load = async () => {
      if (document.hidden) {
        document.addEventListener('visibilitychange', load, { once: true, signal: stop.signal });
        return;
      }
      const started = performance.now();
      const outcome = await current.load(AbortSignal.any([stop.signal, AbortSignal.timeout(TIMEOUT_MS)])).then(
        (data) => ({ data, error: undefined }),
        (thrown) => ({ data: undefined, error: asApiError(thrown) }),
      );
      if (stop.signal.aborted) return;
      // An outage keeps the last data on the screen; a refusal removes it.
      const isOutage = outcome.error?.isTransient;
      result = { ...outcome, id: current.id, ...(isOutage && result?.id === current.id && { data: result.data }) };
      const rest = Math.min(TIMEOUT_MS, (performance.now() - started) * REST_FACTOR);
      if (isOutage) timer = setTimeout(load, RETRY_MS);
      else if (intervalMs > 0) timer = setTimeout(load, Math.max(intervalMs, rest));
    };

    untrack(load);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  });

  const shown = $derived(result?.id === id ? result : undefined);
  return {
    get data() {
      return shown?.data;
    },
    get error() {
      return shown?.error;
    },
  };
}
