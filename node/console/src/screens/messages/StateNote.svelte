<!-- Who holds a message, when it moves on, why it last failed, and how its wait ended. -->
<script lang="ts">
  import type { Content, Progress } from '../../api/types';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import type { Wait } from '../../lib/waits';
  import { originWords } from '../joins/words';

  let { progress, content, wait }: { progress: Progress; content?: Content; wait?: Wait } = $props();

  const text = $derived(visible(progress.consumer ?? progress.failures.at(-1)?.reason ?? ''));
  const isWaiting = $derived(wait?.phase === 'waiting');
  const origin = $derived(isWaiting ? undefined : originWords(wait, content));
</script>

{#if origin}<span class="clip origin" title={origin}>{origin}</span>{/if}
<span class="clip muted" title={text}>
  {#if isWaiting}{t('wait.timesOut')}{/if}
  {#if progress.due_at}<Time at={progress.due_at} />{text && ' · '}{/if}{text}
</span>

<style>
  .origin {
    max-width: 52ch;
  }
</style>
