<script lang="ts">
  import * as reads from '../../api/reads';
  import Loaded from '../../components/Loaded.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { clockTime, dateTime } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';

  let { queue, position }: { queue: string; position: number } = $props();

  const EVENTS_MAX = 200;
  const trace = poll(() => reads.trace(queue, position), 0);
</script>

<h3>{t('message.trace')}</h3>
<Loaded from={trace}>
  {#snippet children({ events, next })}
    <Table
      label={t('message.trace')}
      columns={[t('common.time'), t('message.event'), t('sub.one'), t('common.details')]}
      rows={events.slice(-EVENTS_MAX)}
    >
      {#snippet cells(it)}
        <td class="muted" title={dateTime(it.at)}>{clockTime(Date.parse(it.at), true)}</td>
        <td class="mono">{it.event}</td>
        <td>{it.subscription}</td>
        <td class="wrap">{visible([it.name, it.user, it.reason].filter(Boolean).join(' · '))}</td>
      {/snippet}
    </Table>
    {#if next || events.length > EVENTS_MAX}
      <p class="muted">{t('message.traceCut')}</p>
    {/if}
  {/snippet}
</Loaded>
