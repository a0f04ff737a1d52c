export interface Line {
  kind: 'same' | 'removed' | 'added';
  text: string;
}

/** Beyond this many pairs of lines, the changed part is shown as removed and added whole. */
const PAIRS_MAX = 1_000_000;

const as = (kind: Line['kind'], lines: string[]) => lines.map((text) => ({ kind, text }));

/** The lines of both texts, with as many in common as possible. */
export function diffLines(before: string[], after: string[]): Line[] {
  const shorter = Math.min(before.length, after.length);
  let head = 0;
  while (head < shorter && before[head] === after[head]) head += 1;
  let tail = 0;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const middle = (lines: string[]) => lines.slice(head, lines.length - tail);
  return [
    ...as('same', after.slice(0, head)),
    ...align(middle(before), middle(after)),
    ...as('same', after.slice(after.length - tail)),
  ];
}

function align(before: string[], after: string[]): Line[] {
  if (before.length * after.length > PAIRS_MAX) return [...as('removed', before), ...as('added', after)];
  // The length of the longest common subsequence of each pair of suffixes.
  const width = after.length + 1;
  const lengths = new Uint16Array((before.length + 1) * width);
  const common = (i: number, j: number) => lengths[i * width + j] ?? 0;
  for (let i = before.length - 1; i >= 0; i -= 1) {
    for (let j = after.length - 1; j >= 0; j -= 1) {
      const isSame = before[i] === after[j];
      lengths[i * width + j] = isSame ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  const lines: Line[] = [];
  let i = 0;
  let j = 0;
  while (i < before.length && j < after.length) {
    const kind = before[i] === after[j] ? 'same' : common(i + 1, j) >= common(i, j + 1) ? 'removed' : 'added';
    lines.push({ kind, text: (kind === 'added' ? after[j] : before[i]) ?? '' });
    if (kind !== 'added') i += 1;
    if (kind !== 'removed') j += 1;
  }
  return [...lines, ...as('removed', before.slice(i)), ...as('added', after.slice(j))];
}
