<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';
  import { t } from '../i18n';
  import type { Polled } from '../state/poll.svelte';
  import Problem from './Problem.svelte';

  let { from, children }: { from: Polled<T>; children: Snippet<[T]> } = $props();
</script>

{#if from.data !== undefined}
  {#if from.error}
    <p><span class="badge warn">{t('common.stale')}</span></p>
  {/if}
  {@render children(from.data)}
{:else if from.error}
  <Problem error={from.error} />
{:else}
  <p class="muted padded" aria-busy="true">{t('common.loading')}</p>
{/if}
