<script lang="ts">
  import * as reads from '../../api/runs';
  import Filter from '../../components/Filter.svelte';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import Unavailable from '../../components/Unavailable.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { queueLink, workflowLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import RunTable from './RunTable.svelte';
  import { alarmOf, STATES } from './states';

  let { workflow }: { workflow: string } = $props();

  const { state, after, id } = $derived(route.params);
  const list = poll(() => reads.runs(workflow, state, after));
  const found = poll(() => (id ? reads.run({ workflow, id }, undefined, 0) : undefined));

  const tabs = $derived([
    { id: '', label: t('state.any'), href: workflowLink(workflow) },
    ...STATES.map((state) => ({
      id: state,
      label: t(`run.${state}`),
      href: workflowLink(workflow, { state }),
      count: list.data?.counts[state],
      tone: alarmOf(state),
    })),
  ]);
</script>

<Page title={visible(workflow)} lead={t('workflow.lead')}>
  {#snippet actions()}
    <a class="button" href={queueLink({ queue: workflow })}><Icon name="queues" size={14} />{t('common.queue')}</a>
  {/snippet}
  <div class="row spread">
    <Tabs label={t('message.state')} current={id ? '' : (state ?? '')} {tabs} />
    <Filter param="id" label={t('workflow.find')} />
  </div>
  {#if !id}
    <Loaded from={list}>
      {#snippet children({ runs, next, unavailable_partitions })}
        <Unavailable partitions={unavailable_partitions} />
        <RunTable {workflow} {runs} empty={next ? t('workflow.more') : undefined} />
        <Pager param="after" {next} />
      {/snippet}
    </Loaded>
  {:else if found.error?.problem?.reason === 'UNKNOWN_RUN'}
    <RunTable {workflow} runs={[]} empty={t('workflow.unknownRun')} />
  {:else}
    <Loaded from={found}>
      {#snippet children(run)}<RunTable {workflow} runs={[run]} />{/snippet}
    </Loaded>
  {/if}
</Page>
