// Controls, bidi overrides, zero-width characters, and line and paragraph separators.
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

function symbol(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  if (code < 0x20) return String.fromCodePoint(0x2400 + code);
  if (code === 0x7f) return '␡';
  return `⟨U+${code.toString(16).toUpperCase().padStart(4, '0')}⟩`;
}

/** Untrusted text as one line, with a symbol for each character that would hide or reorder text. */
export function visible(text: string): string {
  return text.replace(HIDDEN, symbol);
}

/** Like `visible`, but line feeds and tabs still lay out the text. */
export function visibleLines(text: string): string {
  return text.replace(HIDDEN, (character) => ('\n\t'.includes(character) ? character : symbol(character)));
}

/** Whether a text area would show all of the text, and give it back unchanged. */
export function isEditable(text: string): boolean {
  return visibleLines(text) === text;
}
