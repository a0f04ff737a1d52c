<script lang="ts">
  import { route, setParams } from '../state/route.svelte';

  /** Edits the URL parameter `param`, and returns to the first page by clearing `cursor`. */
  let { param, label, cursor }: { param: string; label: string; cursor?: string } = $props();

  const applied = $derived(route.params[param] ?? '');
  let timer: ReturnType<typeof setTimeout>;

  function type(text: string) {
    clearTimeout(timer);
    timer = setTimeout(() => setParams({ [param]: text || undefined, ...(cursor && { [cursor]: undefined }) }), 250);
  }

  $effect(() => () => clearTimeout(timer));
</script>

<input
  type="search"
  aria-label={label}
  placeholder={label}
  spellcheck="false"
  value={applied}
  oninput={(event) => type(event.currentTarget.value)}
/>

<style>
  input {
    flex: 1 1 150px;
    max-width: 380px;
  }
</style>
