<script lang="ts">
  import * as reads from '../api/reads';
  import Filter from '../components/Filter.svelte';
  import Loaded from '../components/Loaded.svelte';
  import Page from '../components/Page.svelte';
  import Pager from '../components/Pager.svelte';
  import Table from '../components/Table.svelte';
  import Tabs from '../components/Tabs.svelte';
  import { t } from '../i18n';
  import { age, dateTime } from '../i18n/format';
  import { duration } from '../lib/units';
  import { visible } from '../lib/visible';
  import { cluster } from '../state/cluster.svelte';
  import { poll } from '../state/poll.svelte';
  import { linkHere, route } from '../state/route.svelte';

  const PERIODS = ['1h', '1d', '7d', 'all'];
  const { period = '1d', user, from } = $derived(route.params);

  // The start of the period moves with the clock, which must not count as a new query.
  const log = poll(
    () => ({
      id: JSON.stringify([period, user, from]),
      load(signal) {
        const ms = duration.parse(period);
        return reads
          .audit({ user, from, since: ms ? new Date(cluster.now - ms).toISOString() : undefined })
          .load(signal);
      },
    }),
    5000,
  );

  const label = (id: string) => (id === 'all' ? t('audit.all') : age(duration.parse(id)));
</script>

<Page title={t('nav.audit')} lead={t('audit.lead')}>
  <div class="row">
    <Filter param="user" cursor="from" label={t('common.user')} />
    <Tabs
      label={t('chart.span')}
      current={period}
      tabs={PERIODS.map((id) => ({ id, label: label(id), href: linkHere({ period: id, from: undefined }) }))}
    />
  </div>
  <Loaded from={log}>
    {#snippet children({ records, next })}
      <Table
        label={t('nav.audit')}
        columns={[
          t('common.time'),
          t('common.user'),
          t('audit.action'),
          t('common.namespace'),
          t('audit.subject'),
          t('audit.result'),
        ]}
        rows={records}
        id={(it) => it.number}
      >
        {#snippet cells(it)}
          <td class="muted">{dateTime(it.at)}</td>
          <td>{visible(it.user) || '–'} <span class="muted">{visible(it.token)}</span></td>
          <td class="mono">{it.action}</td>
          <td>{visible(it.namespace)}</td>
          <td class="wrap">{visible(it.subject)}</td>
          <td>
            <span class={['badge', it.done ? 'good' : 'bad']}>{t(it.done ? 'audit.done' : 'audit.rejected')}</span>
          </td>
        {/snippet}
      </Table>
      <Pager param="from" {next} />
    {/snippet}
  </Loaded>
</Page>
