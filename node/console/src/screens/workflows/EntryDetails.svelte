<script lang="ts">
  import type { TimelineEntry } from '../../api/types';
  import Block from '../../components/Block.svelte';
  import { t } from '../../i18n';
  import { readable } from '../../lib/json';
  import { duration } from '../../lib/units';
  import { visible } from '../../lib/visible';
  import { callLink } from './callLink';
  import Value from './Value.svelte';

  let { entry, isChild }: { entry: TimelineEntry; isChild?: boolean } = $props();

  const INLINE_CHARS = 120;

  const { number, kind, queue, id, argument, attempt, duration_ms, value, value_base64, error, stack } =
    $derived(entry);
  const isFolded = $derived(Boolean(value_base64) || (value ?? '').length > INLINE_CHARS);
  const preview = $derived(visible(readable(value?.slice(0, INLINE_CHARS) ?? '')));
  let isOpen = $state(false);
</script>

<div class="row">
  {#if queue && id}
    <a href={callLink(queue, id, isChild)}>{t(isChild ? 'entry.child' : 'entry.message', { queue, id })}</a>
  {/if}
  {#if argument}<code class="muted">({visible(readable(argument))})</code>{/if}
  {#if attempt && (attempt > 1 || error)}<span class="muted">{t('message.attemptOf', { n: attempt })}</span>{/if}
  {#if value && !isFolded}<code>{preview}</code>{/if}
  {#if error}<code class="bad toned">{visible(error)}</code>{/if}
  {#if typeof duration_ms === 'number'}
    <span class="muted">
      {t(kind === 'waiting' ? 'entry.atMost' : 'entry.backoff', { duration: duration.write(duration_ms) })}
    </span>
  {/if}
  {#if kind === 'signal' && id}<span class="muted">{t('entry.signalId', { id })}</span>{/if}
</div>
{#if isFolded}
  <details bind:open={isOpen}>
    <summary>
      {#if value}<code>{preview}…</code>{:else}{t('entry.notJson')}{/if}
    </summary>
    {#if isOpen}<Value label={t('entry.value', { number })} json={value} base64={value_base64} />{/if}
  </details>
{/if}
{#if stack}
  <details>
    <summary>{t('message.stack')}</summary>
    <Block label={t('message.stack')} text={stack} />
  </details>
{/if}

<style>
  .row {
    gap: 0 10px;
    align-items: baseline;
  }
  a {
    text-decoration: underline;
  }
  summary code {
    font-weight: 400;
    word-break: break-all;
  }
</style>
