<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Schemas, Source } from '../../api/types';
  import Count from '../../components/Count.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { queueLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';

  /** Without a source, it lists the whole namespace. */
  let { source }: { source?: Source } = $props();

  const list = poll(() => reads.consumers(source, route.params.after));
  const placeOf = ({ queue, subscription, partition }: Schemas['Consumer']) =>
    `${visible(queue)} / ${subscription}${typeof partition === 'number' ? `@${partition}` : ''}`;
  const FIGURES = ['state.leased', 'consumers.credit', 'common.size'] as const;
</script>

<Loaded from={list}>
  {#snippet children({ consumers, next })}
    <Table
      label={t('nav.consumers')}
      columns={[
        t('common.name'),
        t('sub.one'),
        t('message.state'),
        ...FIGURES.map((it) => ({ label: t(it), numeric: true })),
      ]}
      rows={consumers}
      empty={t('why.no_consumer')}
    >
      {#snippet cells(it)}
        <td class="strong"><span class="clip">{visible(it.name) || '–'}</span></td>
        <td>
          <a
            href={queueLink({ queue: it.queue, sub: it.subscription, partition: it.partition }, 'messages', {
              state: 'leased',
            })}
          >
            {placeOf(it)}
          </a>
        </td>
        <td>
          <span class={['badge', it.connected ? 'good' : 'warn']}>
            {t(it.connected ? 'consumers.connected' : 'consumers.away')}
          </span>
        </td>
        <Count value={it.leased} />
        <Count value={it.credit} />
        <td class="numeric muted">{bytes(it.leased_bytes)}</td>
      {/snippet}
    </Table>
    <Pager param="after" {next} />
  {/snippet}
</Loaded>
