<script lang="ts">
  import type { Schemas } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import StateBadge from '../messages/StateBadge.svelte';
  import StateNote from '../messages/StateNote.svelte';
  import UnparkButtons from '../messages/UnparkButtons.svelte';

  let { queue, message }: { queue: string; message: Schemas['MessageDetail'] } = $props();

  const failures = $derived(
    message.subscriptions
      .flatMap(({ subscription, failures }) => failures.map((it) => ({ ...it, subscription })))
      .sort((a, b) => b.at.localeCompare(a.at)),
  );
  const attempt = $derived({ label: t('message.attempt'), numeric: true });
</script>

<h3>{t('sub.all')}</h3>
<Table
  label={t('sub.all')}
  columns={[t('sub.one'), t('message.state'), attempt, t('common.details'), '']}
  rows={message.subscriptions}
>
  {#snippet cells(progress)}
    <td>{progress.subscription}</td>
    <td><StateBadge {progress} /></td>
    <Count value={progress.attempt} />
    <td class="fill"><StateNote {progress} /></td>
    <td class="actions">
      {#if progress.state === 'parked' && !progress.with_key}
        <UnparkButtons
          source={{ queue, sub: progress.subscription }}
          selection={{ from_position: message.position, to_position: message.position }}
        />
      {/if}
    </td>
  {/snippet}
</Table>

{#if failures.length > 0}
  <h3>{t('message.failures')}</h3>
  <Table
    label={t('message.failures')}
    columns={[t('common.time'), t('sub.one'), attempt, t('message.reason')]}
    rows={failures}
  >
    {#snippet cells(failure)}
      <td class="muted"><Time at={failure.at} /></td>
      <td>{failure.subscription}</td>
      <Count value={failure.attempt} />
      <td class="wrap mono">{visible(failure.reason)}</td>
    {/snippet}
  </Table>
{/if}
