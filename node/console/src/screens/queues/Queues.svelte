<script lang="ts">
  import * as reads from '../../api/reads';
  import Count from '../../components/Count.svelte';
  import Filter from '../../components/Filter.svelte';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table, { type Column } from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { age, bytes } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { queueLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route, setParams } from '../../state/route.svelte';
  import CreateQueue from '../settings/CreateQueue.svelte';

  /** The name by which the API sorts, if it can, and the label. */
  const FIGURES = [
    ['ready', 'state.ready'],
    ['leased', 'state.leased'],
    [undefined, 'state.delayed'],
    [undefined, 'state.retrying'],
    ['parked', 'state.parked'],
    ['oldest_age_ms', 'stat.oldest'],
    ['published_per_second', 'stat.in'],
    ['acknowledged_per_second', 'stat.out'],
    ['consumers', 'nav.consumers'],
    ['bytes', 'common.size'],
  ] as const;

  const { contains, sort, after, create } = $derived(route.params);
  const list = poll(() => reads.queues({ contains, sort, after, limit: reads.PAGE_ROWS }));

  const sortBy = (sort?: string) => linkHere({ sort, after: undefined });
  const columns = $derived<Column[]>([
    { label: t('common.name'), sortHref: sortBy(), sorted: sort ? undefined : 'ascending' },
    { label: t('setting.order') },
    ...FIGURES.map(([name, label]): Column => ({
      label: t(label),
      numeric: true,
      sortHref: name && sortBy(name),
      sorted: name && sort === name ? 'descending' : undefined,
    })),
  ]);
</script>

<Page title={t('nav.queues')}>
  {#snippet actions()}
    <button class="primary" onclick={() => setParams({ create: 1 })}><Icon name="plus" />{t('queues.create')}</button>
  {/snippet}
  <div class="row"><Filter param="contains" cursor="after" label={t('queues.filter')} /></div>
  <Loaded from={list}>
    {#snippet children({ queues, more })}
      <Table
        label={t('nav.queues')}
        {columns}
        rows={queues}
        id={(it) => it.name}
        empty={contains ? undefined : t('overview.welcome')}
      >
        {#snippet cells({ name, order, paused, subscriptions, stats, partitions, unavailable_partitions })}
          <td class="wrap">
            <a class="strong" href={queueLink({ queue: name })}>{visible(name)}</a>
            {#if subscriptions > 1}<span class="badge neutral">{t('queues.subs', { n: subscriptions })}</span>{/if}
            {#if subscriptions === 0}<span class="badge neutral">{t('queues.noSubs')}</span>{/if}
            {#if partitions}<span class="badge neutral">{t('partition.count', { n: partitions })}</span>{/if}
            {#if unavailable_partitions}<span class="badge bad">{t('partition.incomplete')}</span>{/if}
            {#if paused > 0}<span class="badge warn">{t('trouble.paused')}</span>{/if}
          </td>
          <td class="muted">{t(`choice.${order}`)}</td>
          <Count value={stats.ready} />
          <Count value={stats.leased} />
          <Count value={stats.delayed} />
          <Count value={stats.retrying} tone="warn" />
          <Count value={stats.parked} tone="bad" />
          <td class="numeric">{stats.length > 0 ? age(stats.oldest_age_ms) : '–'}</td>
          <Count value={stats.published_per_second} />
          <Count value={stats.acknowledged_per_second} />
          <Count value={stats.consumers} />
          <!-- Only subscriptions count bytes, so 0 would not mean that the queue is empty. -->
          <td class="numeric muted">{subscriptions > 0 ? bytes(stats.bytes) : '–'}</td>
        {/snippet}
      </Table>
      {#if !sort}
        <Pager param="after" next={more && queues.at(-1)?.name} />
      {:else if more}
        <p class="muted">{t('queues.top', { n: queues.length })}</p>
      {/if}
    {/snippet}
  </Loaded>
</Page>

{#if create}<CreateQueue onclose={() => setParams({ create: undefined })} />{/if}
