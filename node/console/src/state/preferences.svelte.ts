import { MediaQuery } from 'svelte/reactivity';

const systemIsDark = new MediaQuery('prefers-color-scheme: dark');

// Browsers may refuse storage; the choice then lasts until the page is reloaded.
function stored<T extends string>(name: string, allowed: T[], fallback: T) {
  let value = $state(fallback);
  try {
    value = allowed.find((it) => it === localStorage.getItem(name)) ?? fallback;
  } catch {
    // Keep the fallback.
  }
  return {
    get: () => value,
    set(next: T) {
      value = next;
      try {
        localStorage.setItem(name, next);
      } catch {
        // Keep it in memory.
      }
    },
  };
}

const language = stored('quorate.language', ['en', 'ru'], navigator.language.startsWith('ru') ? 'ru' : 'en');
const theme = stored('quorate.theme', ['system', 'light', 'dark'], 'system');

export const preferences = {
  get language() {
    return language.get();
  },
  set language(value) {
    language.set(value);
  },
  get theme() {
    return theme.get();
  },
  set theme(value) {
    theme.set(value);
  },
  get isDark() {
    return this.theme === 'system' ? systemIsDark.current : this.theme === 'dark';
  },
};
