// Converts between the API's settings and the texts of a form.
import type { Options } from '../../lib/shell';
import { count, duration, retained, size } from '../../lib/units';
import type { Setting } from './fields';

/** A text for each setting. A flag is `true` or empty. */
export type Draft = Record<string, string>;
type Tree = Record<string, unknown>;

const UNITS = { duration, size, count, retained };

export const unitOf = ({ kind }: Setting) =>
  kind === 'duration' || kind === 'size' || kind === 'count' || kind === 'retained' ? UNITS[kind] : undefined;

export const applies = (setting: Setting, draft: Draft): boolean =>
  setting.needs?.some((name) => draft[name] === 'true' || parseInt(draft[name] ?? '', 10) > 0) ?? true;

function textOf(setting: Setting, value: unknown): string {
  if (typeof value === 'number') return value === 0 && !setting.fallback ? '' : (unitOf(setting)?.write(value) ?? '');
  if (Array.isArray(value)) return value.join(' ');
  if (value) return String(value);
  return typeof setting.kind === 'string' ? '' : (setting.kind[0] ?? '');
}

function valueOf(setting: Setting, draft: Draft): unknown {
  const text = draft[setting.name]?.trim();
  if (setting.kind === 'flag') return Boolean(text);
  if (!text || !applies(setting, draft)) return undefined;
  return setting.kind === 'list' ? text.split(/\s+/) : (unitOf(setting)?.parse(text) ?? text);
}

export function draftOf(fields: readonly Setting[], settings: object): Draft {
  const read = (name: string) =>
    name.split('.').reduce<unknown>((tree, key) => (tree as Tree | undefined)?.[key], settings);
  return Object.fromEntries(fields.map((it) => [it.name, textOf(it, read(it.name))]));
}

export const changed = (fields: readonly Setting[], before: Draft, draft: Draft): Setting[] =>
  fields.filter((it) => before[it.name] !== draft[it.name]);

/** The settings with the draft's changes. What the form does not show stays as it is. */
export function applyDraft<T extends object>(fields: readonly Setting[], settings: T, draft: Draft): T {
  const before = draftOf(fields, settings);
  const result = { ...settings } as Tree;
  for (const it of fields.filter((it) => before[it.name] !== draft[it.name] || !applies(it, draft))) {
    const [outer = '', inner] = it.name.split('.');
    result[outer] = inner ? { ...(result[outer] as Tree), [inner]: valueOf(it, draft) } : valueOf(it, draft);
  }
  return result as T;
}

function retainRules(draft: Draft): string[] {
  const bound = (rule: string, text?: string) => (text && text !== '0' ? `${rule}:${text}` : '');
  const rules = [
    draft['retain.until_done'] && 'until-done',
    bound('for', draft['retain.for_ms']),
    bound('count', String(retained.parse(draft['retain.count']?.trim() ?? ''))),
    bound('size', draft['retain.bytes']),
    draft['retain.latest_per_key'] && 'latest-per-key',
  ].filter((rule): rule is string => Boolean(rule));
  return rules.length > 0 ? rules : ['until-done'];
}

/** The command line's options for the same changes. */
export function cliOptions(fields: readonly Setting[], settings: object, draft: Draft, isNew: boolean): Options {
  const options: Options = {};
  const forward: string[] = [];
  for (const it of changed(fields, draftOf(fields, settings), draft).filter((it) => applies(it, draft))) {
    const text = draft[it.name]?.trim() ?? '';
    if (it.option === 'backoff')
      options.backoff = `${draft.backoff_first_ms || '1s'}..${draft.backoff_last_ms || '1m'}`;
    else if (it.option === 'retain') options.retain = retainRules(draft);
    else if (it.option === 'forward') forward.push(`${it.name.replace('forward.', '')}=${text}`);
    else if (it.option === 'route')
      Object.assign(options, text ? { route: text.split(/\s+/) } : { 'no-routes': !isNew });
    else if (it.kind === 'flag') options[it.option] = isNew || text || 'false';
    else options[it.option] = text || it.fallback || (unitOf(it) ? '0' : '');
  }
  return { ...options, forward };
}
