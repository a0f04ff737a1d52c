import type { Bytes } from '../lib/bytes';
import { queryString, type Params } from '../lib/query';
import type { Problem } from './types';

/** A request as data, so that it can be both sent and shown as a curl command. */
export interface Call {
  method?: string;
  /** Default: `v1`. */
  root?: 'registry';
  /** Below the root. */
  path: string;
  params?: Params;
  headers?: Record<string, string>;
  json?: unknown;
  /** In place of `json`, for a user's JSON, whose numbers must keep their digits. */
  jsonText?: string;
}

export class ApiError extends Error {
  constructor(
    /** 0 if no answer came. */
    readonly status: number,
    readonly problem?: Problem,
  ) {
    super(problem?.detail ?? `HTTP ${status}`);
  }

  get isTransient(): boolean {
    return this.status === 0 || this.status >= 500 || this.problem?.retry === true;
  }
}

export const asApiError = (thrown: unknown): ApiError => (thrown instanceof ApiError ? thrown : new ApiError(0));

let unauthorized = () => {};

export function onUnauthorized(listener: () => void) {
  unauthorized = listener;
}

/** Relative, so that the console works behind a path prefix. */
export const urlOf = (call: Call): string => `${call.root ?? 'v1'}/${call.path}${queryString(call.params ?? {})}`;

export const bodyOf = (call: Call): string | undefined =>
  call.json === undefined ? call.jsonText : JSON.stringify(call.json);

export const headersOf = (call: Call): Record<string, string> => ({
  ...((call.json !== undefined || call.jsonText !== undefined) && { 'Content-Type': 'application/json' }),
  ...call.headers,
});

export async function request(call: Call, signal?: AbortSignal): Promise<Response> {
  // The browser would resolve a name of dots, and so address another resource.
  if (/(^|\/)\.\.?(\/|$)/.test(call.path)) throw new ApiError(400);
  const response = await fetch(urlOf(call), {
    method: call.method,
    // The session cookie counts only with this header, which other sites cannot send.
    headers: { ...headersOf(call), 'X-Requested-With': 'console' },
    body: bodyOf(call),
    signal,
  });
  if (response.ok) return response;
  // A proxy's error page is not a problem document.
  const isProblem = response.headers.get('Content-Type')?.includes('problem+json');
  const problem = isProblem ? await response.json() : undefined;
  if (response.status === 401) unauthorized();
  throw new ApiError(response.status, problem);
}

export async function send<T = unknown>(call: Call, signal?: AbortSignal): Promise<T> {
  const text = await (await request(call, signal)).text();
  return text ? JSON.parse(text) : (undefined as T);
}

export async function sendForBytes(call: Call, signal?: AbortSignal): Promise<Bytes> {
  return new Uint8Array(await (await request(call, signal)).arrayBuffer());
}
