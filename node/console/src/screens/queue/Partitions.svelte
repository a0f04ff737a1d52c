<!-- A subscription's figures by partition. Each row leads to the current view in that partition. -->
<script lang="ts">
  import type { Schemas } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { age, bytes } from '../../i18n/format';
  import { linkHere } from '../../state/route.svelte';

  let { rows }: { rows: Schemas['PartitionStats'][] } = $props();

  const FIGURES = [
    'state.ready',
    'state.leased',
    'state.delayed',
    'state.retrying',
    'state.parked',
    'partition.inTransit',
    'stat.oldest',
    'stat.in',
    'stat.out',
    'nav.consumers',
    'common.size',
  ] as const;
</script>

<Table
  label={t('partition.title')}
  columns={[t('partition.one'), ...FIGURES.map((it) => ({ label: t(it), numeric: true }))]}
  {rows}
  id={(it) => it.partition}
>
  {#snippet cells({ partition, stats })}
    <td><a class="strong" href={linkHere({ partition })}>{t('partition.named', { k: String(partition) })}</a></td>
    {#if stats}
      <Count value={stats.ready} />
      <Count value={stats.leased} />
      <Count value={stats.delayed} />
      <Count value={stats.retrying} tone="warn" />
      <Count value={stats.parked} tone="bad" />
      <Count value={stats.in_transit ?? 0} />
      <td class="numeric">{stats.length > 0 ? age(stats.oldest_age_ms) : '–'}</td>
      <Count value={stats.published_per_second} />
      <Count value={stats.acknowledged_per_second} />
      <Count value={stats.consumers} />
      <td class="numeric muted">{bytes(stats.bytes)}</td>
    {:else}
      <td colspan={FIGURES.length}><span class="badge bad">{t('cluster.silent')}</span></td>
    {/if}
  {/snippet}
</Table>
