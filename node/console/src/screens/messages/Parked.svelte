<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Source } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { askToUnpark } from '../../state/feedback.svelte';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';
  import MessageTable from './MessageTable.svelte';
  import UnparkButtons from './UnparkButtons.svelte';

  let { source }: { source: Source } = $props();

  // Reasons that contain a name are of different kinds, so there may be thousands.
  const REASONS_MAX = 20;
  const groups = poll(() => reads.parkedKinds(source), 5000);
  const kind = $derived(route.params.kind);
  const label = (reason: string) => visible(reason) || t('parked.noReason');
</script>

<Loaded from={groups}>
  {#snippet children({ reasons, with_key, next })}
    {#if reasons.length === 0 && with_key === 0}
      <p class="card padded muted">{t('parked.empty')}</p>
    {:else}
      <div class="row spread">
        <h2>{t('parked.byReason')}</h2>
        <div class="row">
          <button class="danger" onclick={() => askToUnpark('discard', source)}>{t('parked.discardAll')}</button>
          <button onclick={() => askToUnpark('redrive', source)}>{t('parked.redriveAll')}</button>
        </div>
      </div>
      <Table
        label={t('parked.byReason')}
        columns={[t('message.reason'), { label: t('messages.title'), numeric: true }, t('parked.last'), '']}
        rows={reasons.toSorted((a, b) => b.messages - a.messages).slice(0, REASONS_MAX)}
        id={(it) => it.reason}
      >
        {#snippet cells(group)}
          <td class="wrap"><a href={linkHere({ kind: group.reason, from: undefined })}>{label(group.reason)}</a></td>
          <Count value={group.messages} />
          <td class="muted"><Time at={group.last_failed_at} /></td>
          <td class="actions"><UnparkButtons {source} selection={{ kind: group.reason }} /></td>
        {/snippet}
      </Table>
      {#if reasons.length > REASONS_MAX}<p class="muted">
          {t('parked.top', { shown: REASONS_MAX, all: reasons.length })}
        </p>{/if}
      {#if next}<p class="muted">{t('parked.partial', { next: String(next) })}</p>{/if}
      {#if with_key > 0}<p class="muted">{t('parked.withKey', { n: with_key })}</p>{/if}
      <div class="row">
        <h2>{kind === undefined ? t('messages.title') : label(kind)}</h2>
        {#if kind !== undefined}<a class="button small" href={linkHere({ kind: undefined, from: undefined })}>
            {t('parked.allReasons')}
          </a>{/if}
        <span class="grow"></span>
        <Filter param="fields" label={t('messages.fields')} />
      </div>
      <MessageTable {source} search={{ state: 'parked', kind }}>
        {#snippet onSelected(positions)}<UnparkButtons {source} selection={{ positions }} />{/snippet}
        {#snippet actions({ position, with_key })}
          {#if !with_key}<UnparkButtons {source} selection={{ from_position: position, to_position: position }} />{/if}
        {/snippet}
      </MessageTable>
    {/if}
  {/snippet}
</Loaded>
