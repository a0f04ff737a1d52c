<script lang="ts">
  import { setBalancing } from '../../api/commands/admin';
  import type { Layout } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { isMoving } from '../../lib/shards';
  import { ask } from '../../state/feedback.svelte';
  import { isAdmin } from '../../state/session.svelte';

  let { layout }: { layout: Layout } = $props();

  const moves = $derived([
    ...layout.shards.filter(isMoving).map(({ id, from, to, leader, lag_entries }) => ({
      shard: id,
      from,
      to,
      leadership: false,
      begun: true,
      // The lag is measured against the leader's log.
      lag: leader && to ? lag_entries : undefined,
    })),
    ...layout.planned.map((it) => ({ ...it, begun: false, lag: undefined })),
  ]);
  const verb = $derived(t(layout.paused ? 'balancing.resume' : 'balancing.pause'));

  const toggle = () =>
    ask({
      title: verb,
      text: t(layout.paused ? 'balancing.resumeText' : 'balancing.pauseText'),
      verb,
      command: setBalancing(!layout.paused),
    });
</script>

<div class="row spread">
  <div class="row">
    <h2>{t('move.all')}</h2>
    <span class={['badge', layout.paused ? 'warn' : 'neutral']}>
      {t(layout.paused ? 'balancing.paused' : 'balancing.on')}
    </span>
  </div>
  {#if isAdmin()}<button class="small" onclick={toggle}>{verb}</button>{/if}
</div>
{#if layout.split}
  {const split = $derived(layout.split)}
  <p role="status">
    {t('move.split', {
      names: split.namespaces.join(', '),
      source: split.source,
      target: split.target,
      total: bytes(split.bytes),
      used: bytes(split.target_bytes),
    })}
  </p>
{/if}
<Table
  label={t('move.all')}
  columns={[t('shard.one'), t('move.what'), t('move.from'), t('move.to'), t('shard.state')]}
  rows={moves}
  empty={t('move.none')}
>
  {#snippet cells({ shard, leadership, from, to, begun, lag })}
    <td class="strong">{shard}</td>
    <td>{t(leadership ? 'move.ofLeadership' : 'move.ofReplica')}</td>
    <td>{from ?? '–'}</td>
    <td>{to ?? '–'}</td>
    <td>
      <span class={['badge', begun ? 'info' : 'neutral']}>{t(begun ? 'move.underWay' : 'move.planned')}</span>
      {#if lag !== undefined}{t('move.lag', { n: lag })}{/if}
    </td>
  {/snippet}
</Table>
