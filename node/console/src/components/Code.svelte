<script lang="ts">
  import { t } from '../i18n';
  import Icon from './Icon.svelte';

  let { label, text }: { label: string; text: string } = $props();

  let block: HTMLElement;
  let copied = $state<string>();

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      copied = text;
    } catch {
      // Pages served over plain HTTP have no clipboard, but the user can copy a selection.
      getSelection()?.selectAllChildren(block);
    }
  }
</script>

<div>
  <pre bind:this={block} data-code={label}>{text}</pre>
  <button type="button" class="quiet small" aria-label={t('common.copy', { label })} onclick={copy}>
    <Icon name={copied === text ? 'check' : 'copy'} />
  </button>
</div>

<style>
  div {
    display: flex;
    align-items: start;
    padding: 4px 2px 4px 10px;
    border-radius: 7px;
    background: var(--sunken);
  }
  pre {
    flex: 1;
    padding: 4px 0;
    font-size: 12px;
  }
</style>
