function isDelimited(whole: string, text: string, letters: string): boolean {
  const escaped = text.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&');
  return new RegExp(`(?<![${letters}])${escaped}(?![${letters}])`, 'u').test(whole);
}

/** Whether a body has the text as a whole word: `o-1`, but neither `o-13` nor `o-1-2`. */
export const hasWord = (body: string, text: string): boolean => isDelimited(body, text, '\\p{L}\\p{N}_-');

/** Whether the text is a whole part of a name: `o-1` of `paid-o-1`, but not of `o-13`. */
export const isPartOf = (name: string, text: string): boolean => isDelimited(name, text, '\\p{L}\\p{N}');
