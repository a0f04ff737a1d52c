<script lang="ts">
  import type { Snippet } from 'svelte';

  interface Props {
    title: string;
    lead?: string;
    badges?: Snippet;
    actions?: Snippet;
    children: Snippet;
  }
  let { title, lead, badges, actions, children }: Props = $props();
</script>

<svelte:head><title>{title} · Quorate</title></svelte:head>

<div class="stack">
  <div class="row spread">
    <div>
      <div class="row">
        <h1>{title}</h1>
        {@render badges?.()}
      </div>
      {#if lead}<p class="muted">{lead}</p>{/if}
    </div>
    <div class="row">{@render actions?.()}</div>
  </div>
  {@render children()}
</div>
