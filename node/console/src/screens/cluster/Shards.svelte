<script lang="ts">
  import { unpinShard } from '../../api/commands/admin';
  import { unlessDefault } from '../../api/paths';
  import type { Layout, Shard } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { stateOf, targetsOf } from '../../lib/shards';
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import { link } from '../../state/route.svelte';
  import { isAdmin } from '../../state/session.svelte';
  import MoveReplica from './MoveReplica.svelte';

  let { layout }: { layout: Layout } = $props();

  const TONES = { active: 'good', moving: 'info', forming: 'neutral', noLeader: 'bad', noMajority: 'bad' };

  let moving = $state.raw<{ shard: Shard; targets: string[] }>();

  const unpin = (shard: number) =>
    ask({ title: t('shard.unpin'), text: t('shard.unpinText'), verb: t('shard.unpin'), command: unpinShard(shard) });
</script>

<h2>{t('shard.all')}</h2>
<Table
  label={t('shard.all')}
  columns={[
    t('shard.one'),
    t('shard.state'),
    t('role.leader'),
    t('node.all'),
    { label: t('shard.tolerance'), numeric: true },
    { label: t('cluster.state'), numeric: true },
    t('nav.namespaces'),
    '',
  ]}
  rows={layout.shards}
  id={(it) => it.id}
>
  {#snippet cells(shard)}
    {const condition = $derived(stateOf(shard))}
    {const targets = $derived(targetsOf(layout, shard))}
    {const isPinned = $derived(shard.pinned || shard.pinned_leader)}
    <td class="strong">{shard.id}</td>
    <td>
      <span class={['badge', TONES[condition]]}>{t(`shard.${condition}`)}</span>
      {#if isPinned}<span class="badge neutral">{t('shard.pinned')}</span>{/if}
    </td>
    <td>{shard.leader ?? '–'}</td>
    <td>{shard.nodes.toSorted().join(', ')}</td>
    <td class={['numeric', shard.tolerance === 0 && 'warn toned strong']}>
      {shard.tolerance < 0 ? '–' : shard.tolerance}
    </td>
    <td class="numeric">{shard.leader ? bytes(shard.state_bytes) : '–'}</td>
    <td class="wrap">
      {#if shard.id === 0}<span class="muted">{t('shard.others')}</span>{/if}
      <div class="row">
        {#each shard.namespaces as name (name)}
          <a href={link('', { namespace: unlessDefault(name.replace(/@.*/, '')) })}>{visible(name)}</a>
        {/each}
      </div>
    </td>
    <td class="actions">
      {#if isAdmin() && shard.id > 0 && condition === 'active' && targets.length > 0}
        <button onclick={() => (moving = { shard, targets })}>{t('move.replica')}</button>
      {/if}
      {#if isAdmin() && isPinned}<button onclick={() => unpin(shard.id)}>{t('shard.unpin')}</button>{/if}
    </td>
  {/snippet}
</Table>

{#if moving}<MoveReplica {...moving} onclose={() => (moving = undefined)} />{/if}
