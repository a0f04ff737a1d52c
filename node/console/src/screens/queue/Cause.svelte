<!-- The failure behind an obstacle. A user who may not read messages sees the obstacle without it. -->
<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Obstacle, Source } from '../../api/types';
  import { t } from '../../i18n';
  import { relative } from '../../i18n/format';
  import { hasKey, keyLabel, keyOf } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';
  import { keyLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { linkHere } from '../../state/route.svelte';

  let { source, obstacle }: { source: Source; obstacle: Obstacle } = $props();

  const selection = $derived(obstacle.position ? { from: obstacle.position } : { state: 'parked', ...keyOf(obstacle) });
  const found = poll(() => reads.search(source, selection, 1), 5000);
  const message = $derived(found.data?.messages[0]);
  const failure = $derived(message?.failures.at(-1));
</script>

{#if message && failure}
  <p>
    <a href={linkHere({ message: message.position })}>{t('message.title', { position: String(message.position) })}</a>
    {#if hasKey(message) && !hasKey(obstacle)}
      {t('why.ofKey')} <a href={keyLink(source, message)}>{keyLabel(message)}</a>
    {/if}
    {t('why.cause', { when: relative(failure.at, cluster.now), attempt: failure.attempt })}
    <code>{visible(failure.reason)}</code>
  </p>
{/if}
