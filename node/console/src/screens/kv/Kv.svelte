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
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import { poll } from '../../state/poll.svelte';
  import { link, route } from '../../state/route.svelte';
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
          { label: t('kv.version'), numeric: true },
          t('common.expires'),
          '',
        ]}
        rows={entries}
        id={(it) => it.key}
      >
        {#snippet cells(entry)}
          <td class="strong">{visible(entry.key)}</td>
          <td class="fill mono">{preview({ body: entry.value, body_base64: entry.value_base64 })}</td>
          <td class="numeric">{entry.version}</td>
          <td class="muted"><Time at={entry.expires_at} /></td>
          <td class="actions">
            {#if entry.key.startsWith(SCHEDULE_PREFIX)}
              <a class="button" href={link('schedules')}>{t('nav.schedules')}</a>
            {:else}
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
