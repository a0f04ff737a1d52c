<script lang="ts">
  import type { Schemas } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { exchangeLink, queueLink } from '../../state/links';
  import Pairs from './Pairs.svelte';

  interface Props {
    bindings: Schemas['Binding'][];
    /** The end to show; the page is about the other. */
    end: 'source' | 'target';
  }
  let { bindings, end }: Props = $props();
</script>

<h2>{t('bindings.title')}</h2>
<Table
  label={t('bindings.title')}
  columns={[t(`bindings.${end}`), t('bindings.key'), t('message.headers')]}
  rows={bindings}
  empty={t('bindings.empty')}
>
  {#snippet cells(it)}
    {const isQueue = $derived(end === 'target' && !it.to_exchange)}
    <td class="wrap">
      <a class="strong" href={isQueue ? queueLink({ queue: it.target }) : exchangeLink(it[end])}>{visible(it[end])}</a>
      {#if it.to_exchange}<span class="badge neutral">{t('exchanges.one')}</span>{/if}
    </td>
    <td class="wrap mono">{visible(it.key) || '–'}</td>
    <td class="wrap">
      {#if it.match_any}<span class="muted">{t('bindings.any')}</span>{/if}
      <Pairs pairs={it.headers} />
    </td>
  {/snippet}
</Table>
