<script lang="ts">
  import * as reads from '../../api/reads';
  import Count from '../../components/Count.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import ConsumerTable from './ConsumerTable.svelte';

  const list = poll(() => reads.producers(route.params.producer), 5000);
</script>

<Page title={t('nav.consumers')} lead={t('consumers.lead')}>
  <ConsumerTable />
  <h2>{t('consumers.producers')}</h2>
  <Loaded from={list}>
    {#snippet children({ producers, more })}
      <Table
        label={t('consumers.producers')}
        columns={[
          t('common.name'),
          t('consumers.used'),
          { label: t('consumers.epoch'), numeric: true },
          { label: t('consumers.seq'), numeric: true },
        ]}
        rows={producers}
        empty={t('consumers.noProducers')}
      >
        {#snippet cells(it)}
          <td class="wrap mono">{visible(it.name)}</td>
          <td class="muted"><Time at={it.used_at} /></td>
          <Count value={it.epoch} />
          <Count value={it.last_seq} />
        {/snippet}
      </Table>
      <Pager param="producer" next={more && producers.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>
