<script lang="ts">
  import Dialog from '../components/Dialog.svelte';
  import { t } from '../i18n';
  import { go, link } from '../state/route.svelte';
  import { SCREENS } from './screens';

  let { showsHelp = $bindable() }: { showsHelp: boolean } = $props();

  const CHORD_MS = 1500;
  let chordUntil = 0;

  /** In a layout without Latin letters, a key counts as what it is in the US layout. */
  function keyOf({ key, code, shiftKey }: KeyboardEvent): string {
    if (code === 'Slash' && '.,'.includes(key)) return shiftKey ? '?' : '/';
    return /^\P{ASCII}$/u.test(key) ? code.replace('Key', '').toLowerCase() : key;
  }

  const searchIn = (part: string) => document.querySelector<HTMLElement>(`${part} [type=search]`);

  function moveRow(step: number) {
    const rows = [...document.querySelectorAll<HTMLElement>('main [data-row]')];
    const at = rows.findIndex((row) => row.contains(document.activeElement));
    const row = rows[at < 0 ? 0 : at + step];
    (row?.querySelector<HTMLElement>('a, button, summary') ?? row)?.focus();
  }

  function onkeydown(event: KeyboardEvent) {
    const isTyping = event.target instanceof Element && event.target.matches('input, textarea, select');
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
    if (isTyping) {
      if (event.key === 'Enter' && document.activeElement?.matches('main [type=search]')) moveRow(1);
      else return;
    }
    const key = keyOf(event);
    const screen = event.timeStamp < chordUntil ? SCREENS.find((it) => it.letter === key) : undefined;
    chordUntil = key === 'g' ? event.timeStamp + CHORD_MS : 0;
    if (screen) go(link(screen.id));
    else if (key === '/') (searchIn('main') ?? searchIn('header'))?.focus();
    else if (key === 's') searchIn('header')?.focus();
    else if (key === 'j' || key === 'k') moveRow(key === 'j' ? 1 : -1);
    else if (key === '?') showsHelp = true;
    else if (!isTyping) return;
    event.preventDefault();
  }
</script>

<svelte:window {onkeydown} />

{#if showsHelp}
  <Dialog title={t('keys.title')} onclose={() => (showsHelp = false)}>
    <dl class="facts">
      <dt><kbd>s</kbd></dt>
      <dd>{t('search.title')}</dd>
      <dt><kbd>/</kbd></dt>
      <dd>{t('keys.filter')}</dd>
      <dt><kbd>j</kbd> <kbd>k</kbd></dt>
      <dd>{t('keys.rows')}</dd>
      <dt><kbd>Enter</kbd></dt>
      <dd>{t('common.open')}</dd>
      <dt><kbd>Esc</kbd></dt>
      <dd>{t('common.close')}</dd>
      {#each SCREENS as { id, letter } (id)}
        <dt><kbd>g</kbd> <kbd>{letter}</kbd></dt>
        <dd>{t(`nav.${id}`)}</dd>
      {/each}
    </dl>
  </Dialog>
{/if}
