import { preferences } from '../state/preferences.svelte';
import { t } from '.';

const formats = new Map<string, Intl.NumberFormat>();

// Creating a format is slow, and a table needs it for every cell.
function format(value: number, options: Intl.NumberFormatOptions): string {
  const id = preferences.language + JSON.stringify(options);
  const found = formats.get(id) ?? new Intl.NumberFormat(preferences.language, options);
  formats.set(id, found);
  return found.format(value);
}

export const number = (value: number) => format(value, { maximumFractionDigits: value < 100 ? 1 : 0 });

export const compact = (value: number) => format(value, { notation: 'compact', maximumFractionDigits: 2 });

const SIZES = ['unit.b', 'unit.kib', 'unit.mib', 'unit.gib'] as const;

export function bytes(value: number): string {
  const power = Math.min(SIZES.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return t(SIZES[power] ?? SIZES[0], { n: number(value / 1024 ** power) });
}

function largestUnit(ms: number): [number, 'day' | 'hour' | 'minute' | 'second'] {
  const seconds = Math.abs(ms) / 1000;
  if (seconds >= 172_800) return [Math.round(ms / 86_400_000), 'day'];
  if (seconds >= 5400) return [Math.round(ms / 3_600_000), 'hour'];
  if (seconds >= 90) return [Math.round(ms / 60_000), 'minute'];
  return [Math.round(ms / 1000), 'second'];
}

export function age(ms: number): string {
  const [value, unit] = largestUnit(ms);
  return format(value, { style: 'unit', unit });
}

export function relative(time: string, now: number): string {
  const [value, unit] = largestUnit(Date.parse(time) - now);
  return new Intl.RelativeTimeFormat(preferences.language, {
    style: 'short',
    numeric: value === 0 ? 'auto' : 'always',
  }).format(value, unit);
}

export const dateTime = (time: string) =>
  new Date(time).toLocaleString(preferences.language, { dateStyle: 'medium', timeStyle: 'long' });

export const clockTime = (ms: number, withSeconds: boolean) =>
  new Date(ms).toLocaleTimeString(preferences.language, {
    timeStyle: withSeconds ? 'medium' : 'short',
    hourCycle: 'h23',
  });
