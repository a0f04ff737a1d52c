<!-- The last failure, the stack trace, and the failures before it. -->
<script lang="ts">
  import type { Progress } from '../../api/types';
  import Block from '../../components/Block.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';

  let { failures }: { failures: Progress['failures'] } = $props();

  const traced = $derived(failures.findLast((it) => it.stack));
</script>

{#if failures.length > 0}
  <ul aria-label={t('message.failures')}>
    {#each failures.toReversed() as failure, index (index)}
      <li>
        <p>
          <code class={{ 'bad toned strong': index === 0 }}>{visible(failure.reason) || t('parked.noReason')}</code>
          <span class="muted">{t('message.attemptOf', { n: failure.attempt })} · <Time at={failure.at} /></span>
        </p>
        {#if failure === traced}<Block label={t('message.stack')} text={failure.stack ?? ''} />{/if}
      </li>
    {/each}
  </ul>
{/if}

<style>
  ul,
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 6px;
  }
  code {
    margin-right: 6px;
  }
  span {
    font-size: 12px;
    white-space: nowrap;
  }
</style>
