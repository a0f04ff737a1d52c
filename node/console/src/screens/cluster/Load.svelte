<script lang="ts">
  import * as reads from '../../api/reads';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { isAdmin } from '../../state/session.svelte';

  const INTERVAL_MS = 10_000;

  // It needs the leader of shard 0, and the rest of the page must work without one.
  const polled = poll(() => (isAdmin() ? reads.clusterLoad() : undefined), INTERVAL_MS);
  const load = $derived(polled.error ? undefined : polled.data);
  const isSharded = $derived(load !== undefined && load.shards.length > 1);
  const measures = $derived([t('load.traffic'), t('load.size')].map((label) => ({ label, numeric: true })));
</script>

{#snippet figures(of: { traffic: number; bytes: number })}
  <td class="numeric">{t('load.perSecond', { size: bytes(of.traffic) })}</td>
  <td class="numeric">{bytes(of.bytes)}</td>
{/snippet}

{#if load}
  <h2>{t('load.title')}</h2>
  {#each load.namespaces.filter((it) => it.hot) as { name } (name)}
    <p class="notice warn">{t('load.hotText', { name: visible(name) })}</p>
  {/each}
  {#each load.splits as { source, namespaces } (namespaces[0])}
    <p class="notice info">{t('load.splitText', { source, names: visible(namespaces.join(', ')) })}</p>
  {/each}
  <Table label={t('load.nodes')} columns={[t('common.name'), ...measures]} rows={load.nodes} id={(it) => it.name}>
    {#snippet cells(node)}
      <td class="strong">
        {node.name}
        {#if node.busy}<span class="badge warn">{t('load.busy')}</span>{/if}
        {#if node.full}<span class="badge warn">{t('load.full')}</span>{/if}
      </td>
      {@render figures(node)}
    {/snippet}
  </Table>
  {#if isSharded}
    <Table label={t('load.shards')} columns={[t('shard.one'), ...measures]} rows={load.shards} id={(it) => it.id}>
      {#snippet cells(shard)}
        <td class="strong">{shard.id}</td>
        {@render figures(shard)}
      {/snippet}
    </Table>
  {/if}
  <Table
    label={t('load.namespaces')}
    columns={[t('load.namespace'), ...(isSharded ? [t('shard.one')] : []), ...measures]}
    rows={load.namespaces}
  >
    {#snippet cells(namespace)}
      <td class="strong">
        {visible(namespace.name)}
        {#if namespace.hot}<span class="badge warn">{t('load.hot')}</span>{/if}
      </td>
      {#if isSharded}<td>{namespace.shard}</td>{/if}
      {@render figures(namespace)}
    {/snippet}
  </Table>
{/if}
