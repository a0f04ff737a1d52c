<script lang="ts">
  import type { Snippet } from 'svelte';
  import * as reads from '../../api/reads';
  import type { FoundMessage, Source } from '../../api/types';
  import Loaded from '../../components/Loaded.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { hasKey, keyLabel } from '../../lib/keys';
  import type { Params } from '../../lib/query';
  import { keyLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';
  import { preview } from './preview';
  import StateBadge from './StateBadge.svelte';
  import StateNote from './StateNote.svelte';

  interface Props {
    source: Source;
    search: Params;
    /** Shows only this many, without paging. */
    only?: number;
    empty?: string;
    actions?: Snippet<[FoundMessage]>;
  }
  let { source, search, only, empty, actions }: Props = $props();

  const found = poll(() => reads.search(source, { ...search, from: route.params.from }, only), 3000);
  const columns = $derived([
    t('message.position'),
    t('message.state'),
    t('common.key'),
    t('message.body'),
    t('common.details'),
    t('message.published'),
    ...(actions ? [''] : []),
  ]);
</script>

<Loaded from={found}>
  {#snippet children({ messages, next })}
    <Table
      label={t('messages.title')}
      {columns}
      rows={messages}
      id={(it) => it.position}
      empty={next ? t('messages.searched', { next: String(next) }) : empty}
    >
      {#snippet cells(message)}
        <td><a class="strong" href={linkHere({ message: message.position })}>#{message.position}</a></td>
        <td><StateBadge progress={message} /></td>
        <td>
          {#if hasKey(message)}<a class="clip" href={keyLink(source, message)}>{keyLabel(message)}</a>{/if}
        </td>
        <td class="fill mono">{preview(message)}</td>
        <td><StateNote progress={message} /></td>
        <td class="muted"><Time at={message.published_at} /></td>
        {#if actions}<td class="actions">{@render actions(message)}</td>{/if}
      {/snippet}
    </Table>
    {#if !only}<Pager param="from" {next} />{/if}
  {/snippet}
</Loaded>
