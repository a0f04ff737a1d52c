<script lang="ts" module>
  export interface Tile {
    label: string;
    value: string;
    href?: string;
    tone?: 'bad' | 'warn' | false;
  }
</script>

<script lang="ts">
  let { tiles }: { tiles: Tile[] } = $props();
</script>

<div class="card tiles">
  {#each tiles as { label, value, href, tone } (label)}
    <svelte:element this={href ? 'a' : 'div'} class="tile" {href}>
      <span class="muted">{label}</span>
      <b class={tone ? [tone, 'toned'] : []}>{value}</b>
    </svelte:element>
  {/each}
</div>

<style>
  .tiles {
    display: grid;
    grid-template-columns: repeat(8, 1fr);
    overflow: hidden;
  }
  .tile {
    display: grid;
    align-content: space-between;
    padding: 10px 14px;
    color: inherit;
    box-shadow:
      1px 0 var(--line),
      0 1px var(--line);
    outline-offset: -3px;
  }
  a.tile:hover {
    background: var(--sunken);
    text-decoration: none;
  }
  span {
    font-size: 12px;
  }
  b {
    font-size: 21px;
    font-weight: 600;
    font-variant-numeric: tabular-nums;
    letter-spacing: -0.02em;
    white-space: nowrap;
  }
  @media (max-width: 1200px) {
    .tiles {
      grid-template-columns: repeat(4, 1fr);
    }
  }
  @media (max-width: 560px) {
    .tiles {
      grid-template-columns: repeat(2, 1fr);
    }
  }
</style>
