<!-- Says why a subscription is not delivering, with the action that cures it. -->
<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Source, Stats } from '../../api/types';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import { t } from '../../i18n';
  import { age } from '../../i18n/format';
  import { poll } from '../../state/poll.svelte';
  import Cause from './Cause.svelte';
  import Cure from './Cure.svelte';
  import { BUSY, isStalled, ranked, type Ranked } from './obstacles';
  import { sentence } from './sentence';

  let { source, stats, isSum }: { source: Source; stats: Stats; isSum: boolean } = $props();

  /** A sum over partitions has no message to show. */
  const hasCause = (it: Ranked) =>
    (it.position || (it.severity === 'bad' && it.kind !== 'unavailable')) &&
    (!isSum || typeof it.partition === 'number');

  const explanation = poll(() => reads.explain(source));
</script>

<Loaded from={explanation}>
  {#snippet children({ obstacles })}
    {const all = $derived(ranked(obstacles, stats))}
    {const main = $derived(all[0]?.severity === 'neutral' ? undefined : all[0])}
    {const others = $derived(main ? all.slice(1) : all)}
    <section class={['notice', main?.severity ?? 'good']} aria-label={t('why.title')}>
      <span class="toned icon">
        <Icon name={main ? (main.severity === 'info' ? 'info' : 'alert') : 'check'} size={20} />
      </span>
      <div class="text">
        <div class="row">
          <div class="grow">
            <strong>{main ? sentence(main) : t('why.fine')}</strong>
            {#if main && hasCause(main)}<Cause {source} obstacle={main} />{/if}
          </div>
          {#if main}<div class="row"><Cure {source} obstacle={main} isMain /></div>{/if}
        </div>
        {#if main?.kind === 'no_consumer'}
          <p>{t('why.startConsumer', { n: stats.ready })}</p>
        {/if}
        {#if main && [...BUSY, 'concurrency_limit'].includes(main.kind) && isStalled(stats)}
          <p>{t('why.stalled', { age: age(stats.oldest_age_ms) })}</p>
        {/if}
        {#if others.length > 0}
          <details>
            <summary>{main ? t('why.others', { n: others.length }) : t('common.details')}</summary>
            <ul>
              {#each others as obstacle, index (index)}
                <li class="row">
                  <span class="dot {obstacle.severity}"></span><span class="grow">{sentence(obstacle)}</span><Cure
                    {source}
                    {obstacle}
                  />
                </li>
              {/each}
            </ul>
          </details>
        {/if}
      </div>
    </section>
  {/snippet}
</Loaded>

<style>
  section {
    display: flex;
    gap: 12px;
    padding: 12px 16px;
  }
  .icon {
    padding-top: 2px;
    line-height: 1;
  }
  .text {
    flex: 1;
    min-width: 0;
  }
  .text > .row {
    align-items: start;
  }
  strong {
    font-size: 15px;
  }
  details {
    margin-top: 2px;
  }
  ul {
    display: grid;
    gap: 6px;
  }
</style>
