// Reads JSON as tokens, so numbers, duplicate keys and key order stay as written.
import { visible } from './visible';

export interface Token {
  kind: 'key' | 'string' | 'literal' | 'layout';
  text: string;
}

// Indentation grows with the square of the depth.
const DEPTH_MAX = 64;
const TOKEN =
  // eslint-disable-next-line no-control-regex -- JSON forbids raw control characters in strings
  /[ \t\n\r]*([{}[\],:]|"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)/gy;

const ESCAPE = /\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u[\da-f]{4}|\\./gi;

/** Decodes escapes, except those that keep the text valid JSON or stand for a hidden character. */
const unescaped = (json: string): string =>
  json.replace(ESCAPE, (escape) => {
    if (!/^\\(u.|\/)/.test(escape)) return escape;
    const character: string = JSON.parse(`"${escape}"`);
    return /["\\\p{Cs}]/u.test(character) || visible(character) !== character ? escape : character;
  });

/** Decodes the escapes in JSON, which may be cut short. Other text stays as it is. */
export function readable(source: string): string {
  const isJson = /^\s*[{["]/.test(source) && /^\s*("([^"\\]|\\.)*\\?|[\w.+-]{0,4})$/.test(source.replace(TOKEN, ''));
  return isJson ? unescaped(source) : source;
}

/** The source text of the values at paths such as `items.0.price`. A value that is cut short counts as absent. */
export function valuesAt(source: string, paths: string[]): (string | undefined)[] {
  const found = new Map<string, string>();
  const open: { path: string; start: number; member?: string | number }[] = [];
  for (const { 0: match, 1: token = '', index } of source.matchAll(TOKEN)) {
    const [parent, end] = [open.at(-1), index + match.length];
    const path = open.length > 1 ? `${parent?.path}.${parent?.member}` : String(parent?.member ?? '');
    const value = { path, start: end - token.length };
    if (token === '{' || token === '[') open.push({ ...value, member: token === '[' ? 0 : undefined });
    else if (!parent) break;
    else if (token === ',') parent.member = typeof parent.member === 'number' ? parent.member + 1 : undefined;
    else if (parent.member === undefined && token.startsWith('"')) parent.member = JSON.parse(token);
    else if (token !== ':') {
      const ended = '}]'.includes(token) ? open.pop() : value;
      const isCut = /^[-\d]/.test(token) && !/[\s,}\]]/.test(source.charAt(end));
      if (ended && !isCut && paths.includes(ended.path)) found.set(ended.path, source.slice(ended.start, end));
    }
  }
  return paths.map((path) => found.get(path));
}

/** The indented tokens, or `undefined` if the text is not JSON or is nested too deeply. */
export function prettyJson(source: string): Token[] | undefined {
  const matches = [...source.matchAll(TOKEN)];
  const length = matches.reduce((sum, match) => sum + match[0].length, 0);
  if (/[^ \t\n\r]/.test(source.slice(length))) return undefined;

  const input = matches.map((match) => match[1] ?? '').reverse();
  const output: Token[] = [];
  const take = (text: string) => input.at(-1) === text && input.pop() !== undefined;
  const layout = (text: string) => output.push({ kind: 'layout', text });
  const line = (depth: number) => `\n${'  '.repeat(depth)}`;

  function key(): boolean {
    const text = input.pop();
    if (!text?.startsWith('"') || !take(':')) return false;
    output.push({ kind: 'key', text: unescaped(text) });
    layout(': ');
    return true;
  }

  function container(open: string, close: string, depth: number): boolean {
    if (take(close)) {
      layout(open + close);
      return true;
    }
    let separator = open;
    do {
      layout(separator + line(depth + 1));
      separator = ',';
      if ((open === '{' && !key()) || !value(depth + 1)) return false;
    } while (take(','));
    layout(line(depth) + close);
    return take(close);
  }

  function value(depth: number): boolean {
    const text = input.pop();
    if (text === undefined || '}],:'.includes(text) || depth > DEPTH_MAX) return false;
    if (text === '{' || text === '[') return container(text, text === '{' ? '}' : ']', depth);
    output.push({ kind: text.startsWith('"') ? 'string' : 'literal', text: unescaped(text) });
    return true;
  }

  return value(0) && input.length === 0 ? output : undefined;
}
