<script lang="ts">
  import * as workflows from '../../api/workflows';
  import Count from '../../components/Count.svelte';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { workflowLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import { alarmOf, STATES } from './states';

  const { contains, after } = $derived(route.params);
  const list = poll(() => workflows.list(contains, after), 5000);
  const columns = $derived([
    t('common.name'),
    ...STATES.map((state) => ({ label: t(`run.${state}`), numeric: true })),
    { label: t('workflow.workers'), numeric: true },
  ]);
</script>

<Page title={t('nav.workflows')}>
  <div class="row"><Filter param="contains" cursor="after" label={t('queues.filter')} /></div>
  <Loaded from={list}>
    {#snippet children({ workflows: rows, next })}
      <Table
        label={t('nav.workflows')}
        {columns}
        {rows}
        id={(it) => it.name}
        empty={next ? t('workflow.more') : contains || after ? undefined : t('workflow.none')}
      >
        {#snippet cells({ name, partitions, paused, stats, counts, error })}
          <td class="wrap">
            <a class="strong" href={workflowLink(name)}>{visible(name)}</a>
            {#if partitions}<span class="badge neutral">{t('partition.count', { n: partitions })}</span>{/if}
            {#if paused > 0}<span class="badge warn">{t('trouble.paused')}</span>{/if}
          </td>
          {#if counts}
            {#each STATES as state (state)}<Count value={counts[state]} tone={alarmOf(state)} />{/each}
          {:else}
            <td class="muted" colspan={STATES.length}>
              {t(error?.status === 403 ? 'error.forbidden' : 'error.unavailable')}
            </td>
          {/if}
          <Count value={stats.consumers} />
        {/snippet}
      </Table>
      <Pager param="after" {next} />
    {/snippet}
  </Loaded>
</Page>
