<!-- Who holds a message, when it moves on, and why it last failed. -->
<script lang="ts">
  import type { Progress } from '../../api/types';
  import Time from '../../components/Time.svelte';
  import { visible } from '../../lib/visible';

  let { progress }: { progress: Progress } = $props();

  const text = $derived(visible(progress.consumer ?? progress.failures.at(-1)?.reason ?? ''));
</script>

<span class="clip muted" title={text}>
  {#if progress.due_at}<Time at={progress.due_at} />{text && ' · '}{/if}{text}
</span>
