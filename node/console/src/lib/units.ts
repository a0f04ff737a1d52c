// Durations and sizes as the command line writes them.

type Units = Record<string, number>;

const DURATIONS: Units = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, ms: 1 };
const SIZES: Units = { TiB: 2 ** 40, GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 };

function unit(units: Units) {
  const pattern = `0|\\d+(?:${Object.keys(units).join('|')})`;
  return {
    /** For an input's `pattern`. */
    pattern,
    /** 0 for an empty text, and for one that the pattern rejects. */
    parse: (text: string): number => parseInt(text, 10) * (units[text.replace(/^\d+/, '')] ?? 0) || 0,
    /** In the largest unit that is exact. */
    write(value: number): string {
      const [name, size] = Object.entries(units).find(([, size]) => value % size === 0) ?? ['', 1];
      return value === 0 ? '0' : `${value / size}${name}`;
    },
  };
}

export const duration = unit(DURATIONS);
export const size = unit(SIZES);
export const count = { pattern: '\\d+', parse: (text: string) => parseInt(text, 10) || 0, write: String };

export const UNLIMITED = 'unlimited';

/** A retention count. The API has the largest safe integer for a queue that keeps everything. */
export const retained = {
  pattern: `\\d+|${UNLIMITED}`,
  parse: (text: string) => (text === UNLIMITED ? Number.MAX_SAFE_INTEGER : count.parse(text)),
  write: (value: number) => (value === Number.MAX_SAFE_INTEGER ? UNLIMITED : String(value)),
};
