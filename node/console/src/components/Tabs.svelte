<script lang="ts">
  import { number } from '../i18n/format';

  interface Tab {
    id: string;
    label: string;
    href: string;
    count?: number;
    tone?: string;
  }
  interface Props {
    label: string;
    tabs: Tab[];
    current: string;
    look?: 'line' | 'pills';
  }
  let { label, tabs, current, look = 'pills' }: Props = $props();
</script>

<nav class={look} aria-label={label}>
  {#each tabs as tab (tab.id)}
    <a href={tab.href} aria-current={tab.id === current ? 'true' : undefined}>
      {tab.label}
      {#if tab.count}<span class="badge {tab.tone ?? 'neutral'}">{number(tab.count)}</span>{/if}
    </a>
  {/each}
</nav>

<style>
  nav {
    display: flex;
    flex-wrap: wrap;
  }
  a {
    display: flex;
    gap: 6px;
    align-items: center;
    color: var(--muted);
    font-size: 13px;
    font-weight: 550;
    overflow-wrap: anywhere;
  }
  a:hover,
  a[aria-current] {
    color: var(--text);
    text-decoration: none;
  }
  .line {
    gap: 0 22px;
    border-bottom: 1px solid var(--line);
  }
  .line a {
    margin-bottom: -1px;
    padding: 7px 0;
    border-bottom: 2px solid transparent;
  }
  .line a[aria-current] {
    border-color: var(--accent);
  }
  .pills {
    width: fit-content;
    padding: 2px;
    border: 1px solid var(--line);
    border-radius: 8px;
    background: var(--sunken);
  }
  .pills a {
    padding: 3px 10px;
    border-radius: 6px;
  }
  .pills a[aria-current] {
    background: var(--surface);
    box-shadow: 0 0 0 1px var(--line-strong);
  }
</style>
