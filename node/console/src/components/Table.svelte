<script lang="ts" module>
  export interface Column {
    label: string;
    numeric?: boolean;
    sortHref?: string;
    sorted?: 'ascending' | 'descending';
  }
</script>

<script lang="ts" generics="Row">
  import type { Snippet } from 'svelte';
  import { t } from '../i18n';

  interface Props {
    label: string;
    /** An empty text is the column of actions. */
    columns: (string | Column)[];
    rows: Row[];
    /** Keeps a row's focus when a poll reorders the rows. */
    id?: (row: Row) => string | number;
    empty?: string;
    cells: Snippet<[Row]>;
  }
  let { label, columns, rows, id, empty, cells }: Props = $props();

  const heads = $derived(columns.map((it): Column => (typeof it === 'string' ? { label: it } : it)));
</script>

{#if rows.length === 0}
  <p class="card muted empty">{empty ?? t('common.nothing')}</p>
{:else}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard must be able to scroll it) -->
  <div class="card scroll" role="group" aria-label={label} tabindex="0">
    <table aria-label={label}>
      <thead>
        <tr>
          {#each heads as head, index (index)}
            <th scope="col" class={{ numeric: head.numeric }} aria-sort={head.sorted}>
              {#if head.sortHref}
                <a href={head.sortHref}>{head.label}</a>
              {:else if head.label}
                {head.label}
              {:else}
                <span class="unseen">{t('common.actions')}</span>
              {/if}
            </th>
          {/each}
        </tr>
      </thead>
      <tbody>
        {#each rows as row, index (id?.(row) ?? index)}
          <tr data-row tabindex="-1">{@render cells(row)}</tr>
        {/each}
      </tbody>
    </table>
  </div>
{/if}

<style>
  .empty {
    padding: 28px 16px;
    text-align: center;
  }
  .scroll {
    position: relative;
    overflow-x: auto;
  }
  table {
    width: 100%;
    border-collapse: collapse;
    font-size: 13px;
  }
  th,
  table :global(td) {
    padding: 8px 12px;
    text-align: left;
    white-space: nowrap;
  }
  th {
    color: var(--muted);
    font-size: 12px;
    font-weight: 550;
  }
  th a {
    color: inherit;
  }
  th[aria-sort] {
    color: var(--text);
  }
  th[aria-sort='ascending']::after {
    content: ' ↑';
  }
  th[aria-sort='descending']::after {
    content: ' ↓';
  }
  tbody tr {
    border-top: 1px solid var(--line);
    outline-offset: -2px;
  }
  tbody tr:is(:hover, :focus-within) {
    background: var(--page);
  }
  table :global(:is(.numeric, .actions)) {
    text-align: right;
    font-variant-numeric: tabular-nums;
  }
  table :global(td.actions) {
    padding-block: 4px;
  }
  table :global(td.wrap) {
    min-width: 200px;
    white-space: normal;
    overflow-wrap: anywhere;
  }
  /* Takes the width that the other columns leave. */
  table :global(td.fill) {
    width: 100%;
    min-width: 120px;
    max-width: 0;
    overflow: hidden;
    text-overflow: ellipsis;
  }
</style>
