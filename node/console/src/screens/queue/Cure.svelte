<script lang="ts">
  import type { Obstacle, Source } from '../../api/types';
  import { t } from '../../i18n';
  import { hasKey, keyOf } from '../../lib/keys';
  import { askToUnpark } from '../../state/feedback.svelte';
  import { keyLink, queueLink, searchLink } from '../../state/links';
  import { link } from '../../state/route.svelte';
  import { isUnnamedKey, LIMITS } from './obstacles';
  import { askToSwitch } from './pause';

  let { source: whole, obstacle, isMain = false }: { source: Source; obstacle: Obstacle; isMain?: boolean } = $props();

  const source = $derived({ ...whole, partition: obstacle.partition ?? whole.partition });
  const position = $derived(obstacle.position);
  // A key without a name cannot be selected, but redriving everything frees it.
  const kind = $derived(isUnnamedKey(obstacle) ? 'parked' : obstacle.kind);
  const look = $derived(isMain ? 'primary' : 'small');
  const linkLook = $derived(['button', !isMain && 'small']);
</script>

{#if LIMITS.includes(kind)}
  <a class={linkLook} href={queueLink(source, 'settings')}>{t('why.limits')}</a>
{:else if kind === 'fan_in'}
  <a class={linkLook} href={searchLink(obstacle.name ?? '')}>{t('why.findName')}</a>
{:else if kind === 'step_rejected'}
  <a class={linkLook} href={link('kv', { prefix: obstacle.name })}>{t('why.showRecord')}</a>
{:else if hasKey(obstacle)}
  <a class={linkLook} href={keyLink(source, obstacle)}>{t('key.history')}</a>
{:else if kind === 'parked' || kind === 'delayed'}
  <a class={linkLook} href={queueLink(source, kind)}>{t('why.show')}</a>
{:else if kind === 'failed' || kind === 'leased'}
  <a class={linkLook} href={queueLink(source, 'messages', { state: kind === 'failed' ? 'retrying' : kind })}>
    {t('why.show')}
  </a>
{:else if kind === 'away' || kind === 'no_credit' || kind === 'active'}
  <a class={linkLook} href={queueLink(source, 'consumers')}>{t('why.consumers')}</a>
{/if}

{#if kind === 'paused'}
  <button class={look} onclick={() => askToSwitch(source, 'resume')}>{t('sub.resume')}</button>
{:else if kind === 'key_parked'}
  <button class={look} onclick={() => askToUnpark('redrive', source, keyOf(obstacle))}>{t('key.redrive')}</button>
{:else if kind === 'blocked' && position}
  <button
    class={look}
    onclick={() => askToUnpark('redrive', source, { from_position: position, to_position: position })}
  >
    {t('unpark.redrive')}
  </button>
{:else if kind === 'parked'}
  <button class={look} onclick={() => askToUnpark('redrive', source)}>{t('parked.redriveAll')}</button>
{/if}
