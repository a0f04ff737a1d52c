<script lang="ts">
  import { asApiError, send } from '../../api/client';
  import { removeNode } from '../../api/commands/admin';
  import * as reads from '../../api/reads';
  import type { Layout, Member } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Table from '../../components/Table.svelte';
  import { t, word } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { loadOf } from '../../lib/shards';
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import { isAdmin } from '../../state/session.svelte';
  import DrainButton from './DrainButton.svelte';

  let { layout, members }: { layout: Layout; members: Member[] } = $props();

  const FIGURES = ['node.replicas', 'node.leaders', 'cluster.free'] as const;

  async function remove(name: string) {
    try {
      await send(removeNode(name).call);
    } catch (thrown) {
      // 429 means that the replicas have yet to move, but a rate limit has that status too.
      if (asApiError(thrown).status !== 429) throw thrown;
      const { nodes } = await reads.shards().load();
      if (!nodes.some((it) => it.name === name && it.leaving)) throw thrown;
      return t('node.leavingText', { name });
    }
  }

  const askToRemove = (name: string) =>
    ask({
      title: t('node.removeTitle', { name }),
      text: t('node.removeText'),
      verb: t('common.remove'),
      command: removeNode(name),
      perform: () => remove(name),
      danger: true,
      typeName: name,
    });
</script>

<h2>{t('node.all')}</h2>
<Table
  label={t('node.all')}
  columns={[
    t('common.name'),
    t('node.kind'),
    t('shard.state'),
    t('node.zone'),
    t('cluster.address'),
    ...FIGURES.map((it) => ({ label: t(it), numeric: true })),
    '',
  ]}
  rows={layout.nodes}
  id={(it) => it.name}
>
  {#snippet cells({ name, data_node, zone, reachable, leaving })}
    {const member = $derived(members.find((it) => it.name === name))}
    {const report = $derived(member?.report)}
    {const { replicas, leaders } = $derived(loadOf(layout, name))}
    <td class="strong">{name}</td>
    <td>{t(data_node ? 'node.data' : 'node.member')}</td>
    <td>
      <span class={['badge', reachable ? 'good' : 'bad']}>{t(reachable ? 'node.up' : 'cluster.silent')}</span>
      {#if leaving}<span class="badge warn">{t('node.leaving')}</span>{/if}
      {#if report?.drained}<span class="badge warn">{t('cluster.drained')}</span>{/if}
      {#if report && report.disk !== 'ok'}<span class="badge bad">{word('disk', report.disk)}</span>{/if}
    </td>
    <td>{visible(zone ?? '–')}</td>
    <td class="mono">{member?.client_addr}</td>
    <Count value={replicas} />
    <Count value={leaders} />
    <!-- A node without replicas does not report its disk. -->
    <td class="numeric">{report && replicas > 0 ? bytes(report.disk_free_bytes) : '–'}</td>
    <td class="actions">
      {#if isAdmin()}
        {#if report}<DrainButton {name} drained={report.drained} />{/if}
        {#if !leaving || replicas <= (data_node ? 0 : 1)}
          <button class="danger" onclick={() => askToRemove(name)}>
            {t(leaving ? 'node.finish' : 'common.remove')}
          </button>
        {/if}
      {/if}
    </td>
  {/snippet}
</Table>
