<script lang="ts">
  import type { Source, Stats } from '../../api/types';
  import Filter from '../../components/Filter.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import TimeFilter from '../../components/TimeFilter.svelte';
  import { t } from '../../i18n';
  import { linkHere, route } from '../../state/route.svelte';
  import IdStatus from './IdStatus.svelte';
  import MessageTable from './MessageTable.svelte';

  let { source, stats }: { source: Source; stats: Stats } = $props();

  const STATES = ['open', 'ready', 'leased', 'retrying', 'delayed', 'parked', 'done', 'any'] as const;
  const { state = 'open', contains, id, key, header, subject, since, until } = $derived(route.params);
  const order = $derived(route.params.order === 'oldest' ? 'oldest' : 'newest');
  const counts = $derived({ ...stats, open: stats.length, done: 0, any: 0 });
</script>

<div class="row spread">
  <Tabs
    label={t('message.state')}
    current={state}
    tabs={STATES.map((id) => ({
      id,
      label: t(`state.${id}`),
      count: counts[id],
      href: linkHere({ state: id, from: undefined }),
    }))}
  />
  <Tabs
    label={t('messages.order')}
    current={order}
    tabs={(['newest', 'oldest'] as const).map((id) => ({
      id,
      label: t(`messages.${id}`),
      href: linkHere({ order: id, from: undefined }),
    }))}
  />
</div>
<div class="row">
  <Filter param="contains" cursor="from" label={t('messages.contains')} />
  <Filter param="id" cursor="from" label={t('message.id')} />
  <Filter param="key" cursor="from" label={t('common.key')} />
  <Filter param="header" cursor="from" label={t('messages.header')} />
  <Filter param="subject" cursor="from" label={t('messages.subject')} />
</div>
<div class="row">
  <TimeFilter param="since" cursor="from" label={t('messages.since')} />
  <TimeFilter param="until" cursor="from" label={t('messages.until')} />
  <Filter param="from" label={t('messages.from')} />
  <Filter param="fields" label={t('messages.fields')} />
</div>
{#if id}<IdStatus {source} {id} />{/if}
{#if header && !/.=/.test(header)}
  <p class="notice info">{t('messages.headerHint')}</p>
{:else}
  <MessageTable
    {source}
    search={{ state, contains, id, key, header, subject, since, until, newest_first: order === 'newest' }}
  />
{/if}
