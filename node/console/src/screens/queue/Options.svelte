<script lang="ts">
  import * as reads from '../../api/reads';
  import Loaded from '../../components/Loaded.svelte';
  import { t } from '../../i18n';
  import { duration } from '../../lib/units';
  import { visible } from '../../lib/visible';
  import { exchangeLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import BindingTable from '../exchanges/BindingTable.svelte';
  import Pairs from '../exchanges/Pairs.svelte';

  let { queue }: { queue: string } = $props();

  const options = poll(() => reads.queueOptions(queue));
</script>

<Loaded from={options}>
  {#snippet children({ dead_letter_exchange: exchange, dead_letter_routing_key: key, ...it })}
    <BindingTable bindings={it.bindings} end="source" />
    <section class="card padded stack" aria-label={t('options.title')}>
      <h2>{t('options.title')}</h2>
      <dl class="facts">
        <dt>{t('options.autoDelete')}</dt>
        <dd>{t(it.auto_delete ? 'common.yes' : 'common.no')}</dd>
        <dt>{t('options.expires')}</dt>
        <dd>{it.expires_ms ? duration.write(it.expires_ms) : '–'}</dd>
        <dt>{t('options.deadLetter')}</dt>
        <dd>
          {#if exchange}
            <a href={exchangeLink(exchange)}>{visible(exchange)}</a>
          {:else}
            {exchange === '' ? t('options.defaultExchange') : '–'}
          {/if}
        </dd>
        {#if typeof key === 'string'}
          <dt>{t('options.deadLetterKey')}</dt>
          <dd class="mono">{visible(key) || '""'}</dd>
        {/if}
        <dt>{t('options.labels')}</dt>
        <dd><Pairs pairs={it.labels} /></dd>
      </dl>
    </section>
  {/snippet}
</Loaded>
