<script lang="ts">
  import * as reads from '../api/reads';
  import type { Shard } from '../api/types';
  import Field from '../components/Field.svelte';
  import Filter from '../components/Filter.svelte';
  import Loaded from '../components/Loaded.svelte';
  import Page from '../components/Page.svelte';
  import Pager from '../components/Pager.svelte';
  import Table from '../components/Table.svelte';
  import Tabs from '../components/Tabs.svelte';
  import { t } from '../i18n';
  import { age, dateTime } from '../i18n/format';
  import { shardOf } from '../lib/shards';
  import { duration } from '../lib/units';
  import { visible } from '../lib/visible';
  import { cluster } from '../state/cluster.svelte';
  import { poll } from '../state/poll.svelte';
  import { linkHere, route, setParams } from '../state/route.svelte';

  const PERIODS = ['1h', '1d', '7d', 'all'];
  const { period = '1d', user, from } = $derived(route.params);
  const layout = $derived(cluster.status?.layout);
  const shard = $derived(route.params.shard ?? String(shardOf(layout, route.namespace)));
  const hasChoice = $derived((layout?.shards.length ?? 1) > 1);

  // The start of the period moves with the clock, which must not count as a new query.
  const log = poll(
    () => ({
      id: JSON.stringify([period, user, from, shard]),
      load(signal) {
        const ms = duration.parse(period);
        return reads
          .audit({
            user,
            from,
            shard: shard === '0' ? undefined : shard,
            since: ms ? new Date(cluster.now - ms).toISOString() : undefined,
          })
          .load(signal);
      },
    }),
    5000,
  );

  const label = (id: string) => (id === 'all' ? t('audit.all') : age(duration.parse(id)));

  const describe = ({ id, namespaces }: Shard) =>
    `${id}: ${id === 0 ? t('audit.first') : visible(namespaces.join(', ')) || '–'}`;
</script>

<Page title={t('nav.audit')} lead={t(hasChoice ? 'audit.shardLead' : 'audit.lead')}>
  {#if layout && hasChoice}
    <div class="shard">
      <Field
        label={t('shard.one')}
        options={layout.shards.map((it) => [String(it.id), describe(it)])}
        bind:value={() => shard, (id) => setParams({ shard: id, from: undefined })}
      />
    </div>
  {/if}
  <div class="row">
    <Filter param="user" cursor="from" label={t('common.user')} />
    <Tabs
      label={t('chart.span')}
      current={period}
      tabs={PERIODS.map((id) => ({ id, label: label(id), href: linkHere({ period: id, from: undefined }) }))}
    />
  </div>
  {#if hasChoice && log.error?.isTransient}
    <p class="notice warn" role="alert">{t('audit.silent', { shard })}</p>
  {/if}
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

<style>
  .shard {
    max-width: 380px;
  }
</style>
