import { PREVIEW_BYTES } from '../../api/reads';
import type { Excerpt } from '../../api/types';
import { fromBase64, hex } from '../../lib/bytes';
import { readable, valuesAt } from '../../lib/json';
import { visible } from '../../lib/visible';

/** The start of a body, as one line. */
export function preview({ body, body_base64, truncated }: Partial<Excerpt>): string {
  if (body_base64) return hex(fromBase64(body_base64.slice(0, 64)), ' ');
  // Without the mark, a number that is cut would pass for a smaller one.
  const mark = truncated || (body ?? '').length > PREVIEW_BYTES ? '…' : '';
  // Copied, because a slice would keep the whole body in memory.
  return visible(readable([...(body ?? '').slice(0, PREVIEW_BYTES)].join(''))) + mark;
}

/** Chosen fields of a JSON body, each as one line. `…` marks one that may lie in the part that was not loaded. */
export const fieldsOf = ({ body, truncated }: Excerpt, paths: string[]): string[] =>
  valuesAt(body ?? '', paths).map((json) => {
    if (json === undefined) return truncated ? '…' : '';
    return visible(json.startsWith('"') ? JSON.parse(json) : readable(json));
  });
