<script lang="ts">
  import type { Run } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { keyLabel } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { runLink } from '../../state/links';
  import RunBadges from './RunBadges.svelte';

  let { workflow, runs, empty }: { workflow: string; runs: Run[]; empty?: string } = $props();

  const isPartitioned = $derived(typeof runs[0]?.partition === 'number');
  const columns = $derived([
    t('message.id'),
    t('common.key'),
    ...(isPartitioned ? [t('partition.one')] : []),
    t('message.state'),
    t('run.started'),
    t('run.ended'),
    t('common.details'),
  ]);
</script>

<Table label={t('workflow.runs')} {columns} rows={runs} id={(it) => it.cursor ?? it.id} {empty}>
  {#snippet cells(run)}
    {const details = $derived(visible(run.error ?? run.waiting_for ?? run.worker ?? ''))}
    <td><a class="strong clip" href={runLink({ workflow, ...run })}>{visible(run.id)}</a></td>
    <td><span class="mono clip">{keyLabel(run)}</span></td>
    {#if isPartitioned}<td>{run.partition}</td>{/if}
    <td><RunBadges {run} /></td>
    <td><Time at={run.started_at} /></td>
    <td><Time at={run.ended_at} /></td>
    <td class="fill" title={details}>{details}</td>
  {/snippet}
</Table>
