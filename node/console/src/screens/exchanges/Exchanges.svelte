<script lang="ts">
  import * as reads from '../../api/reads';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { exchangeLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import Pairs from './Pairs.svelte';

  const list = poll(() => reads.exchanges(route.params.after));
</script>

<Page title={t('nav.exchanges')} lead={t('exchanges.lead')}>
  <Loaded from={list}>
    {#snippet children({ exchanges, more })}
      <Table
        label={t('nav.exchanges')}
        columns={[t('common.name'), t('exchanges.kind'), t('exchanges.alternate'), t('options.labels')]}
        rows={exchanges}
        id={(it) => it.name}
      >
        {#snippet cells(it)}
          <td class="wrap"><a class="strong" href={exchangeLink(it.name)}>{visible(it.name)}</a></td>
          <td>
            {it.kind}
            {#if it.auto_delete}<span class="badge neutral">{t('exchanges.autoDelete')}</span>{/if}
            {#if it.internal}<span class="badge neutral">{t('exchanges.internal')}</span>{/if}
          </td>
          <td class="wrap">
            {#if it.alternate}<a href={exchangeLink(it.alternate)}>{visible(it.alternate)}</a>{:else}–{/if}
          </td>
          <td class="wrap"><Pairs pairs={it.labels} /></td>
        {/snippet}
      </Table>
      <Pager param="after" next={more && exchanges.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>
