<script lang="ts">
  import { dateTime, relative } from '../i18n/format';
  import { cluster } from '../state/cluster.svelte';

  let { at }: { at: string | null | undefined } = $props();
</script>

{#if at}<time datetime={at} title={dateTime(at)}>{relative(at, cluster.now)}</time>{:else}–{/if}
