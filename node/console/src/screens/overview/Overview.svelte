<script lang="ts">
  import * as reads from '../../api/reads';
  import HealthLine from '../../components/HealthLine.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import RateCharts from '../../components/RateCharts.svelte';
  import StatTiles from '../../components/StatTiles.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { poll } from '../../state/poll.svelte';
  import { link } from '../../state/route.svelte';
  import Attention from './Attention.svelte';
  import Welcome from './Welcome.svelte';

  const overview = poll(reads.overview);
  const SORTABLE = ['ready', 'leased', 'parked'];

  const lead = $derived(
    overview.data?.queues
      ? t('overview.lead', {
          queues: overview.data.queues,
          consumers: overview.data.totals.consumers,
          size: bytes(overview.data.totals.bytes),
        })
      : undefined,
  );
</script>

<Page title={t('nav.overview')} {lead}>
  <HealthLine />
  <Loaded from={overview}>
    {#snippet children(data)}
      {#if data.queues === 0}
        <Welcome />
      {:else}
        <Unavailable partitions={data.unavailable_partitions} />
        <StatTiles
          stats={data.totals}
          hrefOf={(sort) => (SORTABLE.includes(sort) ? link('queues', { sort }) : undefined)}
        />
        <Attention cases={data.attention} total={data.attention_total} />
        <RateCharts />
      {/if}
    {/snippet}
  </Loaded>
</Page>
