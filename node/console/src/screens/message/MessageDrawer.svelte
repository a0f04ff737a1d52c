<script lang="ts">
  import { headerPairs } from '../../api/commands/messages';
  import * as reads from '../../api/reads';
  import type { Progress, Source } from '../../api/types';
  import Dialog from '../../components/Dialog.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { dateTime } from '../../i18n/format';
  import { hasKey, keyLabel } from '../../lib/keys';
  import { duration } from '../../lib/units';
  import { visible } from '../../lib/visible';
  import { keyLink, searchLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import Body from './Body.svelte';
  import InSubscription from './InSubscription.svelte';
  import Trace from './Trace.svelte';

  interface Props {
    source: Source;
    position: string;
    isTraced: boolean;
    onclose: () => void;
  }
  let { source, position, isTraced, onclose }: Props = $props();

  // Not polled: a message that is acknowledged meanwhile would vanish while the user reads it.
  const found = poll(() => reads.message(source.queue, position), 0);
  const hasFailed = (it: Progress) => it.state === 'parked' || it.failures.length > 0;
</script>

<Dialog title={t('message.title', { position })} look="drawer" {onclose}>
  <Loaded from={found}>
    {#snippet children(message)}
      {const headers = $derived(headerPairs(message.headers))}
      {const facts = $derived([
        ['message.subject', message.subject],
        ['message.type', message.content_type],
        ['message.priority', message.priority],
        ['setting.ttl_ms', message.ttl_ms && duration.write(message.ttl_ms)],
      ] as const)}
      {#snippet standings(all: Progress[])}
        {#each all as progress (progress.subscription)}<InSubscription
            queue={source.queue}
            {message}
            {progress}
          />{/each}
      {/snippet}
      {@render standings(message.subscriptions.filter(hasFailed))}
      <dl class="facts">
        <dt>{t('message.published')}</dt>
        <dd>{dateTime(message.published_at)} <span class="muted">(<Time at={message.published_at} />)</span></dd>
        {#if message.id}<dt>{t('message.id')}</dt>
          <dd><a href={searchLink(message.id)}>{visible(message.id)}</a></dd>{/if}
        {#if hasKey(message)}<dt>{t('common.key')}</dt>
          <dd><a href={keyLink(source, message)}>{keyLabel(message)}</a></dd>{/if}
        {#each facts as [label, value] (label)}
          {#if value}<dt>{t(label)}</dt>
            <dd>{visible(String(value))}</dd>{/if}
        {/each}
      </dl>
      <Body queue={source.queue} {message} />
      {#if headers.length > 0}
        <h3>{t('message.headers')}</h3>
        <dl class="facts mono">
          {#each headers as [name, value], index (index)}<dt>{visible(name)}</dt>
            <dd>{visible(value)}</dd>{/each}
        </dl>
      {/if}
      {@render standings(message.subscriptions.filter((it) => !hasFailed(it)))}
    {/snippet}
  </Loaded>
  {#if found.error?.status === 404}
    <p class="muted">{t('message.gone')}</p>
  {/if}
  {#if isTraced}<Trace queue={source.queue} position={Number(position)} />{/if}
</Dialog>
