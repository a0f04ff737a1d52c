export type Bytes = Uint8Array<ArrayBuffer>;

export const utf8 = (text: string): Bytes => new TextEncoder().encode(text);

export const fromBase64 = (text: string): Bytes => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));

export function toBase64(bytes: Bytes): string {
  const parts = [];
  for (let at = 0; at < bytes.length; at += 8192) parts.push(String.fromCharCode(...bytes.subarray(at, at + 8192)));
  return btoa(parts.join(''));
}

/** The bytes in an API field or its `_base64` twin. */
export const bytesOf = (text?: string | null, base64?: string | null): Bytes =>
  base64 ? fromBase64(base64) : utf8(text ?? '');

/** Keeps a byte order mark, and replaces what is not UTF-8. */
export const lossyText = (bytes: Bytes): string => new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);

/** The text, or `undefined` if the bytes are not UTF-8. */
export function exactText(bytes: Bytes): string | undefined {
  try {
    return new TextDecoder('utf-8', { ignoreBOM: true, fatal: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

/** The text of a range. A character that crosses a boundary belongs to the range in which it starts. */
export function textPage(bytes: Bytes, from: number, to: number): string {
  const boundary = (start: number) => {
    let at = start;
    while (at > 0 && at < start + 3 && ((bytes[at] ?? 0) & 0xc0) === 0x80) at += 1;
    return at;
  };
  return lossyText(bytes.subarray(boundary(from), boundary(to)));
}

export const hex = (bytes: Bytes, separator = ''): string =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(separator);

export function hexPage(bytes: Bytes, from: number, to: number): string {
  const lines = [];
  for (let at = from; at < Math.min(to, bytes.length); at += 16) {
    const row = bytes.subarray(at, at + 16);
    const letters = Array.from(row, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.'));
    lines.push(`${at.toString(16).padStart(8, '0')}  ${hex(row, ' ').padEnd(47)}  ${letters.join('')}`);
  }
  return lines.join('\n');
}

/** Unlike `crypto.randomUUID`, this also works on pages served over plain HTTP. */
export const randomId = (): string => hex(crypto.getRandomValues(new Uint8Array(12)));
