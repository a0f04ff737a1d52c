<script lang="ts">
  import type { RunPage } from '../../api/types';
  import { among } from '../../api/workflows';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t, word } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import EntryDetails from './EntryDetails.svelte';

  let { page }: { page: RunPage } = $props();

  const KINDS = {
    good: ['step_done', 'returned', 'completed'],
    info: ['signal', 'received', 'resume'],
    warn: ['step_retry', 'cancel', 'cancel_sent', 'compensating'],
    bad: ['step_failed', 'rejected', 'missing', 'parked', 'failed'],
  };
  const toneOf = (kind: string) => Object.entries(KINDS).find(([, kinds]) => kinds.includes(kind))?.[0] ?? 'neutral';

  // An entry does not say whether it called a child or a step; its queue does.
  const workflows = poll(() => among([...new Set(page.timeline.flatMap((it) => it.queue ?? []))]), 0);
</script>

<Table
  label={t('run.timeline')}
  columns={[
    { label: t('entry.number'), numeric: true },
    t('common.time'),
    t('message.event'),
    t('common.name'),
    t('common.details'),
  ]}
  rows={page.timeline}
  id={(it) => it.number}
>
  {#snippet cells(entry)}
    <td class="numeric muted">{entry.number}</td>
    <td><Time at={entry.at} /></td>
    <td>
      <span class="badge {toneOf(entry.kind)}">{word('entry', entry.kind)}</span>
      {#if entry.unread}<span class="badge warn">{t('entry.unread')}</span>{/if}
    </td>
    <td><span class="mono clip" title={visible(entry.name ?? '')}>{visible(entry.name ?? '')}</span></td>
    <td class="wrap"><EntryDetails {entry} isChild={workflows.data?.includes(entry.queue ?? '')} /></td>
  {/snippet}
</Table>
<Pager param="from" next={page.next} />

<style>
  td {
    vertical-align: baseline;
  }
  .wrap {
    width: 100%;
  }
</style>
