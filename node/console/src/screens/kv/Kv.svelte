<script lang="ts">
  import { deleteEntry } from '../../api/commands/kv';
  import * as reads from '../../api/reads';
  import type { Entry } from '../../api/types';
  import Filter from '../../components/Filter.svelte';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import PartitionSelect from '../../components/PartitionSelect.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { joinOf, stateAt } from '../../lib/joins';
  import { visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';
  import { ask } from '../../state/feedback.svelte';
  import { poll } from '../../state/poll.svelte';
  import { link, route } from '../../state/route.svelte';
  import JoinBadge from '../joins/JoinBadge.svelte';
  import SignalButton from '../joins/SignalButton.svelte';
  import { joinWords } from '../joins/words';
  import { preview } from '../messages/preview';
  import EditEntry from './EditEntry.svelte';

  // Schedules are stored as keys, which transactions may not write.
  const SCHEDULE_PREFIX = '$schedule/';

  const list = poll(() => reads.entries({ prefix: route.params.prefix, after: route.params.after }), 3000);
  // The list begins after a name, and a prefix comes shortly before it.
  const nearby = poll(() => reads.namespaces(route.namespace.slice(0, -1)), 0);
  const partitions = $derived(
    nearby.data?.namespaces.find((it) => it.name === route.namespace)?.partition_shards?.length ?? 0,
  );
  const joins = $derived(new Map(list.data?.entries.map((it) => [it.key, joinOf(it)])));
  const hasJoins = $derived([...joins.values()].some(Boolean));
  let editing = $state.raw<Entry>();

  const remove = ({ key, version }: Entry) =>
    ask({
      title: t('common.deleteTitle', { name: key }),
      text: t('kv.deleteText', { version: String(version) }),
      verb: t('common.delete'),
      command: deleteEntry(key, version),
      danger: true,
    });
</script>

<Page title={t('nav.kv')} lead={t('kv.lead')}>
  {#snippet actions()}
    <button class="primary" onclick={() => (editing = { key: '', version: 0 })}>
      <Icon name="plus" />{t('kv.create')}
    </button>
  {/snippet}
  <div class="row">
    <Filter param="prefix" cursor="after" label={t('kv.prefix')} />{#if partitions > 1}<PartitionSelect
        count={partitions}
      />{/if}
  </div>
  <Loaded from={list}>
    {#snippet children({ entries, more })}
      <Table
        label={t('nav.kv')}
        columns={[
          t('common.key'),
          t('common.value'),
          ...(hasJoins ? [t('join.meaning')] : []),
          { label: t('kv.version'), numeric: true },
          t('common.expires'),
          '',
        ]}
        rows={entries}
        id={(it) => it.key}
      >
        {#snippet cells(entry)}
          {const join = $derived(joins.get(entry.key))}
          <td class="strong">{visible(entry.key)}</td>
          <td class="fill mono">{preview({ body: entry.value, body_base64: entry.value_base64 })}</td>
          {#if hasJoins}
            <td class="wrap">
              {#if join}<div class="meaning"><JoinBadge {join} /> {joinWords(join)}</div>{/if}
            </td>
          {/if}
          <td class="numeric">{entry.version}</td>
          <td class="muted"><Time at={entry.expires_at} /></td>
          <td class="actions">
            {#if entry.key.startsWith(SCHEDULE_PREFIX)}
              <a class="button" href={link('schedules')}>{t('nav.schedules')}</a>
            {:else}
              {#if join && stateAt(join, cluster.now) === 'waiting'}<SignalButton
                  name={join.name}
                  partition={route.partition}
                />{/if}
              <button onclick={() => (editing = entry)}>{t('common.edit')}</button>
              <button class="danger" onclick={() => remove(entry)}>{t('common.delete')}</button>
            {/if}
          </td>
        {/snippet}
      </Table>
      <Pager param="after" next={more && entries.at(-1)?.key} />
    {/snippet}
  </Loaded>
</Page>

{#if editing}<EditEntry entry={editing} onclose={() => (editing = undefined)} />{/if}

<style>
  .meaning {
    width: min(28vw, 52ch);
  }
</style>
