<!-- Where one message stands in one subscription, why, and what can be done about it. -->
<script lang="ts">
  import type { Snippet } from 'svelte';
  import { cancelById } from '../../api/commands/messages';
  import type { Content, Progress, Status } from '../../api/types';
  import Block from '../../components/Block.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { valueText } from '../../lib/values';
  import { visible } from '../../lib/visible';
  import { waitOf, type Wait } from '../../lib/waits';
  import { ask } from '../../state/feedback.svelte';
  import SignalButton from '../joins/SignalButton.svelte';
  import { originWords } from '../joins/words';
  import StateBadge from '../messages/StateBadge.svelte';
  import UnparkButtons from '../messages/UnparkButtons.svelte';
  import Failures from './Failures.svelte';

  interface Props {
    queue: string;
    partition?: number | null;
    position: number;
    id?: string | null;
    progress: Progress & Partial<Status>;
    content?: Content;
    /** Overrides what the message alone shows about its wait. */
    wait?: Wait;
    title: string;
    href?: string;
    children?: Snippet;
  }
  let { queue, partition, position, id, progress, content, wait: known, title, href, children }: Props = $props();

  const { state, attempt, consumer, due_at, finished_at } = $derived(progress);
  const wait = $derived(known ?? waitOf(id ?? content?.id, progress, content));
  const isWaiting = $derived(wait?.phase === 'waiting');
  const origin = $derived(isWaiting ? undefined : originWords(wait, content));
  const dueLabel = $derived(isWaiting ? 'wait.timesOut' : 'status.due');

  const cancel = (id: string) =>
    ask({
      title: t('status.cancelTitle', { id }),
      text: t('status.cancelText'),
      verb: t('delayed.cancel'),
      command: cancelById(queue, id),
      danger: true,
    });
</script>

<div class="card padded stack" role="group" aria-label={visible(title)}>
  <div class="row spread">
    <div class="row">
      <svelte:element this={href ? 'a' : 'span'} class="strong" {href}>{visible(title)}</svelte:element>
      <StateBadge {progress} {wait} />
      <span class="muted">
        {#if attempt > 0 && state !== 'parked' && !isWaiting}{t('message.attemptOf', { n: attempt })}{/if}
        {#if consumer}· {visible(consumer)}{/if}
        {#if due_at}· {t(state === 'leased' ? 'status.leaseEnds' : dueLabel)} <Time at={due_at} />{/if}
        {#if finished_at}· <Time at={finished_at} />{/if}
      </span>
    </div>
    <div class="row">
      {#if state === 'parked' && !progress.with_key}
        <UnparkButtons
          source={{ queue, sub: progress.subscription, partition }}
          selection={{ from_position: position, to_position: position }}
        />
      {/if}
      {#if wait && isWaiting}<SignalButton name={wait.name} {partition} />{/if}
      {#if id && state !== 'done'}<button class="danger" onclick={() => cancel(id)}>{t('delayed.cancel')}</button>{/if}
    </div>
  </div>
  {#if origin}<p>{origin}</p>{/if}
  {@render children?.()}
  <Failures failures={progress.failures} />
  {#each ['progress', 'result'] as const as name (name)}
    {const text = $derived(valueText(progress[name], progress[`${name}_base64`]))}
    {#if text}
      <div>
        <p class="muted">{t(`status.${name}`)}</p>
        <Block label={t(`status.${name}`)} {text} />
      </div>
    {/if}
  {/each}
</div>

<style>
  .card {
    gap: 10px;
    overflow-wrap: anywhere;
  }
</style>
