<script lang="ts">
  import type { Snippet } from 'svelte';
  import * as reads from '../../api/reads';
  import type { FoundMessage, Source } from '../../api/types';
  import Check from '../../components/Check.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { hasKey, keyLabel } from '../../lib/keys';
  import type { Params } from '../../lib/query';
  import { visible } from '../../lib/visible';
  import { waitOf } from '../../lib/waits';
  import { keyLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';
  import { fieldsOf, preview } from './preview';
  import StateBadge from './StateBadge.svelte';
  import StateNote from './StateNote.svelte';

  interface Props {
    source: Source;
    search: Params;
    /** Shows only this many, without paging. */
    only?: number;
    empty?: string;
    actions?: Snippet<[FoundMessage]>;
    /** Makes rows selectable, and acts on their positions. */
    onSelected?: Snippet<[number[]]>;
  }
  let { source, search, only, empty, actions, onSelected }: Props = $props();

  const paths = $derived(
    route.params.fields
      ?.split(',')
      .map((it) => it.trim())
      .filter(Boolean) ?? [],
  );
  const found = poll(
    () => reads.search(source, { ...search, from: route.params.from }, only, paths[0] ? reads.FIELDS_BYTES : undefined),
    3000,
  );
  const rows = $derived(found.data?.messages ?? []);
  const has = $derived({
    id: rows.some((it) => it.id),
    key: rows.some(hasKey),
    subject: rows.some((it) => it.subject),
  });
  const columns = $derived([
    t('message.position'),
    t('message.state'),
    ...(has.id ? [t('message.id')] : []),
    ...(has.key ? [t('common.key')] : []),
    ...(has.subject ? [t('message.subject')] : []),
    ...(paths.length > 0 ? paths.map(visible) : [t('message.body')]),
    t('common.details'),
    t('message.published'),
    ...(actions ? [''] : []),
  ]);

  // A message that only waits for its key cannot be acted on alone.
  const selectable = $derived(rows.filter((it) => !it.with_key).map((it) => it.position));
  let ticked = $state.raw<number[]>([]);
  // Only rows on the screen count, so that an action never covers what the user cannot see.
  const selected = $derived(selectable.filter((it) => ticked.includes(it)));

  function tick(position: number, isOn: boolean) {
    ticked = isOn ? [...selected, position] : selected.filter((it) => it !== position);
  }
</script>

<Loaded from={found}>
  {#snippet children({ next })}
    {#if onSelected && selectable.length > 0}
      <div class="row selection">
        <Check
          label={t('messages.selectAll')}
          bind:checked={() => selected.length === selectable.length, (isOn) => (ticked = isOn ? selectable : [])}
        />
        {#if selected.length > 0}
          <div class="row" role="group" aria-label={t('messages.selection')}>
            <span class="badge info">{t('messages.selected', { n: selected.length })}</span>
            {@render onSelected(selected)}
          </div>
        {/if}
      </div>
    {/if}
    <Table
      label={t('messages.title')}
      {columns}
      {rows}
      id={(it) => it.position}
      empty={next ? t('messages.searched', { next: String(next) }) : empty}
    >
      {#snippet cells(message)}
        {const position = $derived(message.position)}
        {const wait = $derived(waitOf(message.id, message, message))}
        <td>
          {#if onSelected}
            <input
              type="checkbox"
              aria-label={t('messages.select', { position: String(position) })}
              disabled={message.with_key}
              bind:checked={() => selected.includes(position), (isOn) => tick(position, isOn)}
            />
          {/if}
          <a class="strong" href={linkHere({ message: position })}>#{position}</a>
        </td>
        <td><StateBadge progress={message} {wait} /></td>
        {#if has.id}<td><span class="clip">{visible(message.id ?? '')}</span></td>{/if}
        {#if has.key}
          <td>
            {#if hasKey(message)}<a class="clip" href={keyLink(source, message)}>{keyLabel(message)}</a>{/if}
          </td>
        {/if}
        {#if has.subject}<td><span class="clip">{visible(message.subject ?? '')}</span></td>{/if}
        {#each paths.length > 0 ? fieldsOf(message, paths) : [] as value, index (index)}
          <td class="mono"><span class="clip" title={value}>{value}</span></td>
        {:else}
          <td class="fill mono">{preview(message)}</td>
        {/each}
        <td><StateNote progress={message} content={message} {wait} /></td>
        <td class="muted"><Time at={message.published_at} /></td>
        {#if actions}<td class="actions">{@render actions(message)}</td>{/if}
      {/snippet}
    </Table>
    {#if !only}<Pager param="from" {next} />{/if}
  {/snippet}
</Loaded>

<style>
  .selection {
    min-height: 32px;
    padding-left: 13px;
  }
  input {
    margin-right: 10px;
    vertical-align: -3px;
  }
</style>
