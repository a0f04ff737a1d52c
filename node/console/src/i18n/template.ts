import { visible } from '../lib/visible';

export type Values = Record<string, string | number | null | undefined>;

const FORMS: Intl.LDMLPluralRule[] = ['one', 'few', 'many'];

/**
 * Fills in `{name}`. `{n#item/items}` is a number with its plural form, and `{n?is/are}` the form alone.
 * The forms are one/other in English and one/few/many in Russian.
 */
export function fill(template: string, values: Values, locale: string): string {
  return template.replace(/\{(\w+)(?:([#?])([^}]*))?\}/g, (_, name: string, mode?: string, list?: string) => {
    const value = values[name] ?? '';
    if (typeof value === 'string') return visible(value);
    const number = value.toLocaleString(locale);
    if (!list) return number;
    const forms = list.split('/');
    const form = forms[FORMS.indexOf(new Intl.PluralRules(locale).select(value))] ?? forms.at(-1) ?? '';
    return mode === '#' ? `${number} ${form}` : form;
  });
}
