<script lang="ts">
  import { untrack } from 'svelte';
  import type { ApiError } from '../../api/client';
  import { follow } from '../../api/follow';
  import type { Message, Source } from '../../api/types';
  import Problem from '../../components/Problem.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { clockTime } from '../../i18n/format';
  import { hasKey, keyLabel } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { keyLink } from '../../state/links';
  import { linkHere } from '../../state/route.svelte';
  import { preview } from './preview';

  let { source }: { source: Source } = $props();

  const ROWS_MAX = 100;
  const DRAW_MS = 250;

  let rows = $state.raw<Message[]>([]);
  let isPaused = $state(false);
  let isOpen = $state(false);
  let error = $state.raw<ApiError>();
  let visibility = $state(document.visibilityState);
  const queue = $derived(source.queue);

  $effect(() => {
    if (isPaused || visibility === 'hidden') return;
    const [stop, name] = [new AbortController(), queue];
    // A busy queue brings more than a page can draw, so rows are cut down on arrival and drawn in batches.
    let fresh: Message[] = [];
    const listener = {
      message(message: Message) {
        fresh.push({ ...message, body: preview(message), body_base64: undefined });
        if (fresh.length > ROWS_MAX) fresh.shift();
      },
      status(failure?: ApiError) {
        error = failure;
        isOpen = !failure;
      },
    };
    untrack(() => follow(name, listener, stop.signal));
    const timer = setInterval(() => {
      if (fresh.length > 0) rows = [...fresh.reverse(), ...rows].slice(0, ROWS_MAX);
      fresh = [];
    }, DRAW_MS);
    return () => {
      stop.abort();
      clearInterval(timer);
      isOpen = false;
    };
  });
</script>

<svelte:document bind:visibilityState={visibility} />

<div class="row">
  <button onclick={() => (isPaused = !isPaused)}>{t(isPaused ? 'follow.start' : 'follow.stop')}</button>
  {#if isOpen}<span class="badge good">{t('follow.open')}</span>{/if}
  <span class="muted">{t('follow.lead', { n: ROWS_MAX })}</span>
</div>
<Problem {error} />
<Table
  label={t('follow.title')}
  columns={[t('message.position'), t('message.published'), t('common.key'), t('message.subject'), t('message.body')]}
  {rows}
  id={(it) => it.position}
  empty={t('follow.empty')}
>
  {#snippet cells(message)}
    <td><a class="strong" href={linkHere({ message: message.position })}>#{message.position}</a></td>
    <td class="muted">{clockTime(Date.parse(message.published_at), true)}</td>
    <td>
      {#if hasKey(message)}<a class="clip" href={keyLink(source, message)}>{keyLabel(message)}</a>{/if}
    </td>
    <td><span class="clip">{visible(message.subject ?? '')}</span></td>
    <td class="fill mono">{message.body}</td>
  {/snippet}
</Table>
