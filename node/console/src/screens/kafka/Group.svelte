<script lang="ts">
  import type { KafkaOffset } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { queueLink } from '../../state/links';
  import { groupBy } from './groups';
  import TotalLag from './TotalLag.svelte';

  let { name, offsets }: { name: string; offsets: KafkaOffset[] } = $props();

  const FIGURES = ['kafka.offset', 'kafka.end', 'kafka.lag'] as const;
  const topics = $derived(groupBy(offsets, 'topic'));
  let open = $state(false);
</script>

{#snippet figure(value?: number | null)}
  {#if typeof value === 'number'}
    <Count {value} />
  {:else}
    <td class="numeric bad toned">{t('kafka.unavailable')}</td>
  {/if}
{/snippet}

<details data-row bind:open>
  <summary>
    <span class="name strong">{visible(name)}</span>
    {t('kafka.topics', { n: topics.length })}
    <TotalLag {offsets} />
  </summary>
  {#if open}
    <div class="stack">
      {#each topics as [topic, rows] (topic)}
        <div class="row">
          <a class="strong" href={queueLink({ queue: topic })}>{visible(topic)}</a>
          <TotalLag offsets={rows} />
        </div>
        <Table
          label="{visible(name)} / {visible(topic)}"
          columns={[t('partition.one'), ...FIGURES.map((it) => ({ label: t(it), numeric: true }))]}
          {rows}
          id={(it) => it.partition}
        >
          {#snippet cells(it)}
            <td>{it.partition}</td>
            <Count value={it.offset} />
            {@render figure(it.end)}
            {@render figure(it.lag)}
          {/snippet}
        </Table>
      {/each}
    </div>
  {/if}
</details>

<style>
  details {
    overflow-wrap: anywhere;
  }
  details:not(:first-child) {
    border-top: 1px solid var(--line);
  }
  summary {
    padding: 8px 14px;
    font-weight: 400;
  }
  summary :global(span) {
    margin-inline: 6px;
  }
  .name {
    color: var(--text);
  }
  .stack {
    padding: 0 14px 14px;
  }
</style>
