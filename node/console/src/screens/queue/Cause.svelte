<!-- The failure behind an obstacle. A user who may not read messages sees the obstacle without it. -->
<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Obstacle, Source } from '../../api/types';
  import Block from '../../components/Block.svelte';
  import { t } from '../../i18n';
  import { relative } from '../../i18n/format';
  import { hasKey, keyLabel, keyOf } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';
  import { keyLink, queueLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';

  let { source: whole, obstacle, withStack }: { source: Source; obstacle: Obstacle; withStack?: boolean } = $props();

  const source = $derived({ ...whole, partition: obstacle.partition ?? whole.partition });
  const selection = $derived(obstacle.position ? { from: obstacle.position } : { state: 'parked', ...keyOf(obstacle) });
  const found = poll(() => reads.search(source, selection, 1), 5000);
  const message = $derived(found.data?.messages[0]);
  const failure = $derived(message?.failures.at(-1));
  const stack = $derived(withStack && message?.failures.findLast((it) => it.stack)?.stack);
</script>

{#if message && failure}
  {const at = $derived({ message: message.position, partition: source.partition })}
  <p>
    <a href={route.segments[0] === 'queues' ? linkHere(at) : queueLink(source, 'messages', at)}>
      {t('message.title', { position: String(message.position) })}
    </a>
    {#if hasKey(message) && !hasKey(obstacle)}
      {t('why.ofKey')} <a href={keyLink(source, message)}>{keyLabel(message)}</a>
    {/if}
    {t('why.cause', { when: relative(failure.at, cluster.now), attempt: failure.attempt })}
    <code>{visible(failure.reason)}</code>
  </p>
  {#if stack}<Block label={t('message.stack')} text={stack} />{/if}
{/if}
