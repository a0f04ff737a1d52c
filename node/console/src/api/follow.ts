import { eventParser } from '../lib/events';
import { ApiError, asApiError, request } from './client';
import { local, queuePath } from './paths';
import type { Message, Problem } from './types';

const RECONNECT_MS = 1500;

interface Listener {
  message(message: Message): void;
  /** Called without an error when the stream opens. */
  status(error?: ApiError): void;
}

/** Streams a queue's new messages until `signal` ends it. After a break, it resumes without a gap. */
export async function follow(queue: string, listener: Listener, signal: AbortSignal) {
  let from: string | number = 'latest';
  while (!signal.aborted) {
    try {
      // EventSource cannot send the header that the session needs.
      const response = await request(local(`${queuePath(queue)}/messages`, { follow: true, from }), signal);
      const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
      const parse = eventParser();
      listener.status();
      for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
        for (const { event, data, id } of parse(chunk.value)) {
          if (id) from = Number(id) + 1;
          if (event === 'message') listener.message(JSON.parse(data));
          if (event === 'problem') {
            const problem: Problem = JSON.parse(data);
            throw new ApiError(problem.status, problem);
          }
        }
      }
      throw new ApiError(0);
    } catch (thrown) {
      if (signal.aborted) return;
      const error = asApiError(thrown);
      listener.status(error);
      if (!error.isTransient) return;
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
    }
  }
}
