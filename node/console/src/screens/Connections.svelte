<script lang="ts">
  import * as reads from '../api/reads';
  import Filter from '../components/Filter.svelte';
  import Loaded from '../components/Loaded.svelte';
  import Page from '../components/Page.svelte';
  import Pager from '../components/Pager.svelte';
  import Table from '../components/Table.svelte';
  import Time from '../components/Time.svelte';
  import { t } from '../i18n';
  import { visible } from '../lib/visible';
  import { poll } from '../state/poll.svelte';
  import { route } from '../state/route.svelte';

  const { search, from } = $derived(route.params);
  const list = poll(() => reads.connections({ search, from }));
</script>

<Page title={t('nav.connections')} lead={t('connections.lead')}>
  <div class="row">
    <Filter param="search" cursor="from" label={t('connections.filter')} />
    {#if list.data}<span class="muted">{t('connections.total', { n: list.data.total })}</span>{/if}
  </div>
  <Loaded from={list}>
    {#snippet children({ connections, total, next })}
      <Table
        label={t('nav.connections')}
        columns={[t('connections.protocol'), t('common.name'), t('common.user'), t('messages.since')]}
        rows={connections}
        empty={search || total > 0 ? undefined : t('connections.empty')}
      >
        {#snippet cells(it)}
          <td>{it.protocol.toUpperCase()}</td>
          <td class="wrap mono">{visible(it.name) || '–'}</td>
          <td>{visible(it.user ?? '–')}</td>
          <td class="muted"><Time at={it.since} /></td>
        {/snippet}
      </Table>
      <Pager param="from" {next} />
    {/snippet}
  </Loaded>
</Page>
