import { headerPairs } from '../../api/commands/messages';
import type { Content, NewMessage } from '../../api/types';
import { exactText, toBase64, type Bytes } from '../../lib/bytes';
import { count, duration } from '../../lib/units';
import { isEditable } from '../../lib/visible';

const EDITABLE_BYTES_MAX = 256 * 1024;

export interface Form {
  body: string;
  /** A body that a text area would alter or choke on. It is sent unchanged. */
  attached?: { base64: string; bytes: number };
  key: string;
  keyBase64?: string;
  subject: string;
  id: string;
  contentType: string;
  headers: { name: string; value: string }[];
  delay: string;
  ttl: string;
  priority: string;
}

export const emptyForm = (): Form => ({
  body: '',
  key: '',
  subject: '',
  id: '',
  contentType: '',
  headers: [],
  delay: '',
  ttl: '',
  priority: '',
});

export function bodyFields(bytes: Bytes): Pick<Form, 'body' | 'attached'> {
  const text = bytes.length <= EDITABLE_BYTES_MAX ? exactText(bytes) : undefined;
  if (text !== undefined && isEditable(text)) return { body: text, attached: undefined };
  return { body: '', attached: { base64: toBase64(bytes), bytes: bytes.length } };
}

/** Leaves out the id, with which the copy would be dropped as a duplicate, and the delay. */
export const formLike = (message: Content, body: Bytes): Form => ({
  ...emptyForm(),
  ...bodyFields(body),
  key: message.key ?? '',
  keyBase64: message.key_base64 ?? undefined,
  subject: message.subject ?? '',
  contentType: message.content_type ?? '',
  headers: headerPairs(message.headers).map(([name, value]) => ({ name, value })),
  ttl: message.ttl_ms ? duration.write(message.ttl_ms) : '',
  priority: message.priority ? String(message.priority) : '',
});

export function messageOf(form: Form): NewMessage {
  const headers = new Map<string, string[]>();
  for (const { name, value } of form.headers) if (name) headers.set(name, [...(headers.get(name) ?? []), value]);
  return {
    ...(form.attached ? { body_base64: form.attached.base64 } : { body: form.body }),
    ...(form.key ? { key: form.key } : { key_base64: form.keyBase64 }),
    subject: form.subject || undefined,
    id: form.id || undefined,
    content_type: form.contentType || undefined,
    headers: headers.size > 0 ? Object.fromEntries(headers) : undefined,
    delay_ms: duration.parse(form.delay) || undefined,
    ttl_ms: duration.parse(form.ttl) || undefined,
    priority: count.parse(form.priority) || undefined,
  };
}
