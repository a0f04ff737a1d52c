<script lang="ts">
  import { cancelDelayed, reschedule } from '../../api/commands/messages';
  import type { Source } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { relative } from '../../i18n/format';
  import { eventName } from '../../lib/joins';
  import { localInput } from '../../lib/time';
  import { cluster } from '../../state/cluster.svelte';
  import { ask } from '../../state/feedback.svelte';
  import SignalButton from '../joins/SignalButton.svelte';
  import MessageTable from './MessageTable.svelte';

  let { source }: { source: Source } = $props();

  let moving = $state<number>();
  let local = $state('');
  const at = $derived(new Date(Date.parse(local) || cluster.now).toISOString());
  const titleOf = (position: number) => t('message.title', { position: String(position) });

  function move(position: number, due: Date) {
    moving = position;
    local = localInput(due);
  }

  const dueNow = (position: number) =>
    ask({
      title: titleOf(position),
      text: t('delayed.nowText'),
      verb: t('delayed.now'),
      command: reschedule(source.queue, position, new Date(cluster.now).toISOString()),
    });

  const cancel = (position: number) =>
    ask({
      title: titleOf(position),
      text: t('delayed.cancelText'),
      verb: t('delayed.cancel'),
      command: cancelDelayed(source.queue, position),
      danger: true,
    });
</script>

<MessageTable {source} search={{ state: 'delayed' }} empty={t('delayed.empty')}>
  {#snippet actions({ position, due_at, id })}
    {const name = $derived(eventName(id))}
    {#if name}<SignalButton {name} partition={source.partition} />{/if}
    <button onclick={() => dueNow(position)}>{t('delayed.now')}</button>
    <button onclick={() => move(position, new Date(due_at ?? cluster.now))}>{t('delayed.move')}</button>
    <button class="danger" onclick={() => cancel(position)}>{t('delayed.cancel')}</button>
  {/snippet}
</MessageTable>

{#if moving}
  <ActionDialog
    title={titleOf(moving)}
    verb={t('delayed.move')}
    command={reschedule(source.queue, moving, at)}
    onclose={() => (moving = undefined)}
  >
    <Field label={t('delayed.at')} type="datetime-local" hint={relative(at, cluster.now)} required bind:value={local} />
  </ActionDialog>
{/if}
