import { PREVIEW_BYTES } from '../../api/reads';
import type { Message } from '../../api/types';
import { fromBase64, hex } from '../../lib/bytes';
import { visible } from '../../lib/visible';

/** The start of a body, as one line. */
export function preview({ body, body_base64 }: Pick<Message, 'body' | 'body_base64'>): string {
  if (body_base64) return hex(fromBase64(body_base64.slice(0, 64)), ' ');
  // Copied, because a slice would keep the whole body in memory.
  return visible([...(body ?? '').slice(0, PREVIEW_BYTES)].join(''));
}
