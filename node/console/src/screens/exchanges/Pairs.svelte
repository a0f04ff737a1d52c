<script lang="ts">
  import { visible } from '../../lib/visible';

  /** Labels, or a binding's headers, where null matches any value. */
  let { pairs }: { pairs: Record<string, string | null> } = $props();
</script>

{#each Object.entries(pairs) as [name, value] (name)}
  <div class="mono">{visible(value === null ? name : `${name}=${value}`)}</div>
{:else}
  –
{/each}
