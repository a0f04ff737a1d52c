<script lang="ts">
  import * as reads from '../../api/reads';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import PartitionSelect from '../../components/PartitionSelect.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { t } from '../../i18n';
  import { duration } from '../../lib/units';
  import { visible } from '../../lib/visible';
  import { queueLink, workflowLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { link, route, setParams } from '../../state/route.svelte';
  import MessageDrawer from '../message/MessageDrawer.svelte';
  import CreateSubscription from '../settings/CreateSubscription.svelte';
  import Settings from '../settings/Settings.svelte';
  import { askToSwitch } from './pause';
  import SubscriptionView from './SubscriptionView.svelte';

  let { name }: { name: string } = $props();

  const found = poll(() => reads.queue(name));
  const subs = $derived(found.data?.subscriptions ?? []);
  const sub = $derived(
    subs.find((it) => it.name === (route.params.sub ?? 'default')) ?? (route.params.sub ? undefined : subs[0]),
  );
  const view = $derived(route.segments[2] ?? '');
  const partitions = $derived(found.data?.settings.partitions);
  const isWorkflow = $derived(found.data?.settings.workflow);
  let isAdding = $state(false);

  // A receipt's position is of partition 0, and does not say whether its queue has others.
  $effect(() => {
    if (partitions && route.params.message && route.partition === undefined) setParams({ partition: 0 });
  });
</script>

<Page title={visible(name)}>
  {#snippet badges()}
    {#if sub}<span class="badge info">{t('setting.order')}: {t(`choice.${sub.settings.order ?? 'none'}`)}</span>{/if}
    {#if sub}
      {const { rate, rate_period_ms, max_concurrency: n, limit_per } = $derived(sub.options)}
      {const per = $derived(limit_per ? ` ${t('limits.per', { header: limit_per })}` : '')}
      {#if rate}
        <span class="badge neutral clip">
          {t('limits.rate', { rate, period: duration.write(rate_period_ms ?? 0) })}{per}
        </span>
      {/if}
      {#if n}<span class="badge neutral clip">{t('limits.concurrency', { n })}{per}</span>{/if}
    {/if}
    {#if partitions}<span class="badge neutral">{t('partition.count', { n: partitions })}</span>{/if}
    {#if sub?.paused}<span class="badge warn">{t('trouble.paused')}</span>{/if}
  {/snippet}
  {#snippet actions()}
    {#if partitions && subs.length > 0}<PartitionSelect count={partitions} hasAll />{/if}
    {#if isWorkflow}
      <a class="button" href={workflowLink(name)}><Icon name="workflows" size={14} />{t('workflow.runs')}</a>
    {/if}
    {#if sub}
      {const action = $derived(sub.paused ? 'resume' : 'pause')}
      <button onclick={() => askToSwitch({ queue: name, sub: sub.name }, action)}>{t(`sub.${action}`)}</button>
      <a class="button" href={link('publish', { queue: name })}><Icon name="publish" size={14} />{t('publish.verb')}</a>
    {/if}
  {/snippet}
  <Loaded from={found}>
    {#snippet children(queue)}
      <div class="row">
        {#if subs.length > 0}
          <Tabs
            label={t('sub.all')}
            current={sub?.name ?? ''}
            tabs={subs.map((it) => ({
              id: it.name,
              label: it.name,
              href: queueLink({ queue: name, sub: it.name, partition: route.partition }, view === 'key' ? '' : view),
              count: it.stats.length,
            }))}
          />
        {/if}
        {#if !isWorkflow}
          <button class="quiet small" onclick={() => (isAdding = true)}>
            <Icon name="plus" size={14} />{t('sub.add')}
          </button>
        {/if}
      </div>
      {#each queue.warnings as warning, index (index)}<p class="notice warn" lang="en">{visible(warning)}</p>{/each}
      <Unavailable partitions={sub?.unavailable_partitions} />
      {#if sub}
        {#key `${sub.name}@${route.partition}`}<SubscriptionView {queue} {sub} {view} />{/key}
      {:else if subs.length === 0}
        <p class="notice info">{t('sub.none')}</p>
        <Settings {queue} />
      {:else}
        <p class="notice bad">{t('sub.unknown', { name: route.params.sub })}</p>
      {/if}
      {#if sub && route.params.message}
        {#key `${route.params.message}@${route.partition}`}
          <MessageDrawer
            source={{ queue: name, sub: sub.name, partition: route.partition }}
            position={route.params.message}
            isTraced={Boolean(queue.settings.trace_bytes)}
            onclose={() => setParams({ message: undefined, body: undefined })}
          />
        {/key}
      {/if}
    {/snippet}
  </Loaded>
</Page>

{#if isAdding}<CreateSubscription queue={name} onclose={() => (isAdding = false)} />{/if}
