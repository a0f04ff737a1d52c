<script lang="ts">
  import type { Queue, State, Subscription } from '../../api/types';
  import RateCharts from '../../components/RateCharts.svelte';
  import StatTiles from '../../components/StatTiles.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import { t } from '../../i18n';
  import { askToUnpark } from '../../state/feedback.svelte';
  import { queueLink } from '../../state/links';
  import { route } from '../../state/route.svelte';
  import ConsumerTable from '../consumers/ConsumerTable.svelte';
  import Delayed from '../messages/Delayed.svelte';
  import Follow from '../messages/Follow.svelte';
  import Head from '../messages/Head.svelte';
  import IdStatus from '../messages/IdStatus.svelte';
  import KeyHistory from '../messages/KeyHistory.svelte';
  import Messages from '../messages/Messages.svelte';
  import Parked from '../messages/Parked.svelte';
  import Settings from '../settings/Settings.svelte';
  import Options from './Options.svelte';
  import Partitions from './Partitions.svelte';
  import WhyBar from './WhyBar.svelte';

  let { queue, sub, view }: { queue: Queue; sub: Subscription; view: string } = $props();

  const source = $derived({ queue: queue.name, sub: sub.name, partition: route.partition });
  const part = $derived(sub.by_partition?.find((it) => it.partition === route.partition));
  const stats = $derived(part?.stats ?? sub.stats);
  /** Set while the screen shows the sums over all partitions. */
  const breakdown = $derived(route.partition === undefined ? sub.by_partition : undefined);
  const BY_POSITION = ['messages', 'live', 'key', 'parked', 'delayed'];

  const tabs = $derived(
    [
      { id: '', label: t('queue.activity') },
      { id: 'messages', label: t('messages.title') },
      { id: 'live', label: t('follow.title') },
      { id: 'parked', label: t('parked.title'), count: stats.parked, tone: 'bad' },
      { id: 'delayed', label: t('delayed.title'), count: stats.delayed },
      { id: 'consumers', label: t('nav.consumers'), count: stats.consumers },
      { id: 'options', label: t('options.tab') },
      { id: 'settings', label: t('settings.title') },
    ].map((tab) => ({ ...tab, href: queueLink(source, tab.id, { fields: route.params.fields }) })),
  );

  const hrefOf = (state: State) =>
    state === 'parked' || state === 'delayed' ? queueLink(source, state) : queueLink(source, 'messages', { state });
</script>

<WhyBar {source} {stats} isSum={Boolean(breakdown)} />
<Tabs label={t('queue.views')} look="line" current={view === 'key' ? 'messages' : view} {tabs} />

{#if part && !part.stats}
  <Partitions rows={[part]} />
{:else if breakdown && BY_POSITION.includes(view)}
  {#if route.params.id}<IdStatus {source} id={route.params.id} />{/if}
  <div class="row spread">
    <p class="muted">{t('partition.choose')}</p>
    {#if view === 'parked' && stats.parked > 0}
      <div class="row">
        <button class="danger" onclick={() => askToUnpark('discard', source)}>{t('parked.discardAll')}</button>
        <button onclick={() => askToUnpark('redrive', source)}>{t('parked.redriveAll')}</button>
      </div>
    {/if}
  </div>
  <Partitions rows={breakdown} />
{:else if view === 'messages'}
  <Messages {source} {stats} />
{:else if view === 'live'}
  <Follow {source} />
{:else if view === 'key'}
  <KeyHistory {source} />
{:else if view === 'parked'}
  <Parked {source} />
{:else if view === 'delayed'}
  <Delayed {source} />
{:else if view === 'consumers'}
  <ConsumerTable {source} />
{:else if view === 'options'}
  <Options queue={queue.name} />
{:else if view === 'settings'}
  <Settings {queue} {sub} />
{:else}
  <StatTiles {stats} {hrefOf} />
  <RateCharts {source} />
  {#if breakdown}
    <h2>{t('partition.title')}</h2>
    <Partitions rows={breakdown} />
  {:else}
    <Head {source} />
  {/if}
{/if}
