import { fromBase64, hex } from './bytes';
import { visible } from './visible';

/** A message key, which the API gives as text or, if it is not UTF-8, in Base64. */
export interface Keyed {
  key?: string | null;
  key_base64?: string | null;
}

export const hasKey = (it: Keyed): boolean => Boolean(it.key || it.key_base64);

export const keyOf = (it: Keyed) => ({ key: it.key || undefined, key_base64: it.key_base64 || undefined });

export function keyLabel(it: Keyed): string {
  try {
    return it.key_base64 ? `0x${hex(fromBase64(it.key_base64))}` : visible(it.key ?? '');
  } catch {
    // The key may come from a mistyped URL.
    return visible(it.key_base64 ?? '');
  }
}
