<script lang="ts">
  import * as reads from '../api/reads';
  import type { Source } from '../api/types';
  import { t } from '../i18n';
  import { poll } from '../state/poll.svelte';
  import { linkHere, route } from '../state/route.svelte';
  import Chart from './Chart.svelte';
  import Loaded from './Loaded.svelte';
  import Tabs from './Tabs.svelte';

  /** Without a source, it shows the whole namespace. */
  let { source }: { source?: Source } = $props();

  const span = $derived(route.params.span === '6h' ? '6h' : '10m');
  const history = poll(() => reads.rates(source, span));
</script>

<div class="row spread">
  <h2>{t('chart.title')}</h2>
  <Tabs
    label={t('chart.span')}
    current={span}
    tabs={[
      { id: '10m', label: t('chart.minutes'), href: linkHere({ span: undefined }) },
      { id: '6h', label: t('chart.hours'), href: linkHere({ span: '6h' }) },
    ]}
  />
</div>
<Loaded from={history}>
  {#snippet children({ points })}
    {const times = $derived(points.map((it) => Date.parse(it.at)))}
    {#if points.length < 2}
      <p class="card padded muted">{t('chart.empty')}</p>
    {:else}
      <div class="columns">
        <Chart
          title={t('chart.rates')}
          {times}
          series={[
            { label: t('chart.published'), hue: 'indigo', values: points.map((it) => it.published_per_second) },
            { label: t('chart.acknowledged'), hue: 'green', values: points.map((it) => it.acknowledged_per_second) },
            { label: t('chart.failed'), hue: 'red', values: points.map((it) => it.failed_per_second) },
          ]}
        />
        <Chart
          title={t('chart.backlog')}
          {times}
          series={[
            { label: t('state.open'), hue: 'indigo', values: points.map((it) => it.length) },
            { label: t('state.parked'), hue: 'red', values: points.map((it) => it.parked) },
          ]}
        />
      </div>
    {/if}
  {/snippet}
</Loaded>
{#if history.data?.points.some((it) => it.partial)}
  <p class="muted">{t('chart.partial')}</p>
{/if}
