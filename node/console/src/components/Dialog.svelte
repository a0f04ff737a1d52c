<script lang="ts">
  import { onMount, type Snippet } from 'svelte';
  import { t } from '../i18n';
  import Icon from './Icon.svelte';

  interface Props {
    title: string;
    look?: 'narrow' | 'wide' | 'drawer';
    onclose: () => void;
    children: Snippet;
  }
  let { title, look = 'narrow', onclose, children }: Props = $props();

  const id = $props.id();
  let dialog: HTMLDialogElement;

  onMount(() => {
    const opener = document.activeElement;
    dialog.showModal();
    dialog.querySelector<HTMLElement>('input, textarea, select, [data-initial]')?.focus();
    return () => {
      const target = opener instanceof HTMLElement && opener.isConnected ? opener : document.querySelector('main');
      target?.focus({ preventScroll: true });
    };
  });

  // A modal dialog still lets Tab leave for the browser's own controls.
  function trap(event: KeyboardEvent) {
    if (event.key !== 'Tab') return;
    const all = dialog.querySelectorAll<HTMLElement>(
      'a, button:enabled, input, select, textarea, summary, [tabindex="0"]',
    );
    const stops = [...all].filter((it) => it.checkVisibility());
    const [edge, target] = event.shiftKey ? [stops[0], stops.at(-1)] : [stops.at(-1), stops[0]];
    if (document.activeElement !== edge) return;
    event.preventDefault();
    target?.focus();
  }
</script>

<dialog bind:this={dialog} class={look} aria-labelledby={id} {onclose} onkeydown={trap}>
  <div class="stack">
    <div class="head">
      <h2 {id}>{title}</h2>
      <button type="button" class="quiet small" aria-label={t('common.close')} onclick={onclose}>
        <Icon name="close" />
      </button>
    </div>
    {@render children()}
  </div>
</dialog>

<style>
  dialog {
    width: 580px;
    max-width: calc(100vw - 16px);
    padding: 20px;
    border: 1px solid var(--line);
    border-radius: 14px;
    background: var(--surface);
    color: inherit;
    box-shadow: var(--shadow);
  }
  dialog::backdrop {
    background: #0a0c1488;
  }
  .wide {
    width: 740px;
  }
  .drawer {
    width: 780px;
    max-width: 100vw;
    height: 100dvh;
    max-height: none;
    margin: 0 0 0 auto;
    border-radius: 0;
  }
  .head {
    display: flex;
    align-items: start;
    justify-content: space-between;
  }
  h2 {
    font-size: 17px;
    overflow-wrap: anywhere;
  }
</style>
