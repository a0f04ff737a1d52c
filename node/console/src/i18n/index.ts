import { preferences } from '../state/preferences.svelte';
import { en } from './en';
import { ru } from './ru';
import { fill, type Values } from './template';

export type TextKey = keyof typeof en;

const CATALOGUES = { en, ru };

export function t(key: TextKey, values: Values = {}): string {
  return fill(CATALOGUES[preferences.language][key], values, preferences.language);
}

/** Translates a word that the API does not enumerate, or else shows it as it is. */
export function word(group: string, name: string): string {
  const key = `${group}.${name}`;
  return key in en ? t(key as TextKey) : name;
}
