<script lang="ts">
  import { unlessDefault } from '../../api/paths';
  import * as reads from '../../api/reads';
  import Count from '../../components/Count.svelte';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { link, route } from '../../state/route.svelte';
  import { isAdmin } from '../../state/session.svelte';
  import CreateNamespace from './CreateNamespace.svelte';

  const list = poll(() => reads.namespaces(route.params.after), 5000);
  const FIGURES = ['nav.queues', 'namespace.subscriptions', 'nav.consumers', 'namespace.keys', 'common.size'] as const;
  let isCreating = $state(false);
</script>

<Page title={t('nav.namespaces')}>
  {#snippet actions()}
    {#if isAdmin()}<button class="primary" onclick={() => (isCreating = true)}>
        <Icon name="plus" />{t('namespace.create')}
      </button>{/if}
  {/snippet}
  <Loaded from={list}>
    {#snippet children({ namespaces, more })}
      <Table
        label={t('nav.namespaces')}
        columns={[t('common.name'), t('shard.one'), ...FIGURES.map((it) => ({ label: t(it), numeric: true }))]}
        rows={namespaces}
        id={(it) => it.name}
      >
        {#snippet cells(it)}
          {const shards = $derived(it.partition_shards?.length ? it.partition_shards : [it.shard])}
          <td class="wrap">
            <a class="strong" href={link('', { namespace: unlessDefault(it.name) })}>{visible(it.name)}</a>
            {#if shards.length > 1}<span class="badge neutral">{t('partition.count', { n: shards.length })}</span>{/if}
          </td>
          <td>
            <span class="clip">{[...new Set(shards)].join(', ')}</span>
            {#if !it.available}<span class="badge bad">{t('cluster.silent')}</span>{/if}
          </td>
          {#if it.available}
            <Count value={it.queues} />
            <Count value={it.subscriptions} />
            <Count value={it.consumers} />
            <Count value={it.keys} />
            <td class="numeric">{bytes(it.bytes)}</td>
          {:else}
            {#each FIGURES as figure (figure)}<td class="numeric muted">{t('namespace.unknown')}</td>{/each}
          {/if}
        {/snippet}
      </Table>
      <Pager param="after" next={more && namespaces.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>

{#if isCreating}<CreateNamespace onclose={() => (isCreating = false)} />{/if}
