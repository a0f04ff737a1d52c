// Lays out JSON without decoding it, so numbers, escapes, duplicate keys and key order stay as written.

export interface Token {
  kind: 'key' | 'string' | 'literal' | 'layout';
  text: string;
}

// Indentation grows with the square of the depth.
const DEPTH_MAX = 64;
const TOKEN =
  // eslint-disable-next-line no-control-regex -- JSON forbids raw control characters in strings
  /[ \t\n\r]*([{}[\],:]|"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null)/gy;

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
    output.push({ kind: 'key', text });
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
    output.push({ kind: text.startsWith('"') ? 'string' : 'literal', text });
    return true;
  }

  return value(0) && input.length === 0 ? output : undefined;
}
