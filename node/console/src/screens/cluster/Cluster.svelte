<script lang="ts">
  import { transferLeader } from '../../api/commands/admin';
  import * as reads from '../../api/reads';
  import Count from '../../components/Count.svelte';
  import HealthLine from '../../components/HealthLine.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Table from '../../components/Table.svelte';
  import { t, word } from '../../i18n';
  import { bytes, dateTime } from '../../i18n/format';
  import { ask } from '../../state/feedback.svelte';
  import { poll } from '../../state/poll.svelte';
  import DrainButton from './DrainButton.svelte';
  import Load from './Load.svelte';
  import Moves from './Moves.svelte';
  import Nodes from './Nodes.svelte';
  import Shards from './Shards.svelte';

  const status = poll(reads.cluster);
  const FIGURES = ['cluster.term', 'cluster.lag', 'cluster.state', 'cluster.free'] as const;

  const promote = (name: string) =>
    ask({
      title: t('cluster.promoteTitle', { name }),
      text: t('cluster.promoteText'),
      verb: t('cluster.promote'),
      command: transferLeader(name),
    });
</script>

<Page title={t('nav.cluster')}>
  <HealthLine />
  <Loaded from={status}>
    {#snippet children(cluster)}
      {const committed = $derived(Math.max(...cluster.members.map((it) => it.report?.committed ?? 0)))}
      {const label = $derived(t(cluster.layout ? 'cluster.firstMembers' : 'cluster.members'))}
      {#if cluster.layout}
        <Nodes layout={cluster.layout} members={cluster.members} />
        <Moves layout={cluster.layout} />
        <Shards layout={cluster.layout} />
        <h2>{label}</h2>
      {/if}
      <Table
        {label}
        columns={[
          t('common.name'),
          t('cluster.role'),
          t('cluster.address'),
          ...FIGURES.map((it) => ({ label: t(it), numeric: true })),
          '',
        ]}
        rows={cluster.members.filter((it) => !it.data_node)}
        id={(it) => it.id}
      >
        {#snippet cells({ name, client_addr, voter, report })}
          <td class="strong">{name}</td>
          <td>
            {#if report}
              <span class={['badge', report.role === 'leader' ? 'info' : 'neutral']}>{word('role', report.role)}</span>
              {#if report.drained}<span class="badge warn">{t('cluster.drained')}</span>{/if}
              {#if report.disk !== 'ok'}<span class="badge bad">{word('disk', report.disk)}</span>{/if}
            {:else}
              <span class="badge bad">{t('cluster.silent')}</span>
            {/if}
          </td>
          <td class="mono">{client_addr}</td>
          {#if report}
            <Count value={report.term} />
            <Count value={Math.max(0, committed - report.applied)} />
            <td class="numeric">{bytes(report.state_bytes)}</td>
            <td class="numeric">{bytes(report.disk_free_bytes)}</td>
            <td class="actions">
              {#if voter && name !== cluster.leader && !report.drained}<button onclick={() => promote(name)}>
                  {t('cluster.promote')}
                </button>{/if}
              {#if !cluster.layout}<DrainButton {name} drained={report.drained} />{/if}
            </td>
          {:else}
            <td colspan={FIGURES.length + 1}></td>
          {/if}
        {/snippet}
      </Table>
      <dl class="card padded facts">
        <dt>{t('cluster.id')}</dt>
        <dd class="mono">{cluster.id}</dd>
        <dt>{t('cluster.node')}</dt>
        <dd>{cluster.node}</dd>
        <dt>{t('cluster.format')}</dt>
        <dd>{cluster.format_version}</dd>
        <dt>{t('cluster.time')}</dt>
        <dd>{dateTime(cluster.now)}</dd>
      </dl>
      <Load />
    {/snippet}
  </Loaded>
</Page>
