import { utf8 } from './bytes';
import { visible } from './visible';

/** One word for a shell. Text with hidden characters uses `$'…'`, so that pasting it cannot drive the terminal. */
export function quote(text: string): string {
  if (/^[\w@%+:,./-][\w@%+:,./=-]*$/.test(text)) return text;
  if (visible(text) === text) return `'${text.replaceAll("'", "'\\''")}'`;
  const escape = (character: string) => {
    if (character === '\n') return '\\n';
    if (visible(character) === character && !"\\'!".includes(character)) return character;
    return Array.from(utf8(character), (byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('');
  };
  return `$'${Array.from(text, escape).join('')}'`;
}

/** `true` is a flag, a list repeats the option, and `false` or `undefined` leaves it out. */
export type Options = Record<string, string | number | boolean | string[] | undefined>;

/** A command line in which no value can pass for an option; `undefined` if a value has a NUL, which no argument can. */
export function commandLine(program: string, operands: (string | number)[], options: Options): string | undefined {
  const named = Object.entries(options).flatMap(([name, given]) =>
    [given].flat().flatMap((value) => {
      if (value === undefined || value === false) return [];
      if (value === true) return [`--${name}`];
      return String(value).startsWith('-') ? [`--${name}=${value}`] : [`--${name}`, String(value)];
    }),
  );
  const plain = operands.map(String);
  const words = plain.some((word) => word.startsWith('-')) ? [...named, '--', ...plain] : [...plain, ...named];
  return words.some((word) => word.includes('\0')) ? undefined : [program, ...words.map(quote)].join(' ');
}
