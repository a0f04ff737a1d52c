<script lang="ts">
  import * as reads from '../../api/reads';
  import * as registry from '../../api/registry';
  import type { Excerpt } from '../../api/types';
  import Field from '../../components/Field.svelte';
  import Problem from '../../components/Problem.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import { t } from '../../i18n';
  import { bytes as byteSize } from '../../i18n/format';
  import { bytesOf, hexPage, textPage, type Bytes } from '../../lib/bytes';
  import { prettyJson } from '../../lib/json';
  import { visibleLines } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { link, linkHere, route } from '../../state/route.svelte';
  import { Task } from '../../state/task.svelte';

  let { queue, message }: { queue: string; message: Excerpt } = $props();

  const PAGE = reads.BODY_PAGE_BYTES;
  // Beyond this, one element for each token costs more than colour is worth.
  const COLOURED_MAX = 5000;

  const task = new Task();
  let whole = $state.raw<Bytes>();
  let page = $state(1);

  const bytes = $derived(whole ?? bytesOf(message.body, message.body_base64));
  const pages = $derived(Math.ceil(bytes.length / PAGE));
  const isWhole = $derived(!message.truncated || whole !== undefined);
  const name = $derived(`${queue} ${route.partition} ${message.position}`);
  // Avro and Protobuf can be valid UTF-8, but hardly without control characters.
  const isBinary = $derived(message.body_base64 !== undefined || bytes.some((it) => it < 9 || (it > 13 && it < 32)));
  const bySchema = poll(() => (isWhole && isBinary ? registry.decoded(queue, name, bytes) : undefined), 0);
  const decoded = $derived(bySchema.data?.json);
  const json = $derived(prettyJson(decoded ?? (message.truncated ? '' : (message.body ?? ''))));
  const views = $derived([...(json ? (['json'] as const) : []), 'text', 'hex'] as const);
  const view = $derived(
    views.find((it) => it === route.params.body) ?? (message.body_base64 && !decoded ? 'hex' : views[0]),
  );
  const label = (id: (typeof views)[number]) => t(id === 'json' && decoded ? 'body.decoded' : `body.${id}`);

  const load = async () => (whole ??= message.truncated ? await reads.body(queue, message.position).load() : bytes);

  async function download() {
    const href = URL.createObjectURL(new Blob([await load()], { type: 'application/octet-stream' }));
    Object.assign(document.createElement('a'), { href, download: `${queue}-${message.position}.bin` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  }

  function turn(to: number) {
    if (to >= 1 && to <= pages) page = Math.floor(to);
  }

  function plain(): string {
    if (view === 'json' && json) return visibleLines(json.map((token) => token.text).join(''));
    const range = [bytes, (page - 1) * PAGE, page * PAGE] as const;
    return view === 'hex' ? hexPage(...range) : visibleLines(textPage(...range));
  }
</script>

<div class="row spread">
  <div class="row">
    <Tabs
      label={t('message.body')}
      current={view ?? ''}
      tabs={views.map((id) => ({ id, label: label(id), href: linkHere({ body: id }) }))}
    />
    <span class="muted">{byteSize(message.body_bytes)}</span>
  </div>
  <div class="row">
    <button onclick={() => task.run(download)}>{t('body.download')}</button>
    <a
      class="button"
      href={link('publish', { queue, like: `${queue}/${message.position}`, partition: route.partition })}
    >
      {t('body.like')}
    </a>
  </div>
</div>
<Problem error={task.error} />

{#if message.truncated && !whole}
  <p class="notice warn row spread">
    {t('body.cut', { shown: byteSize(PAGE), all: byteSize(message.body_bytes) })}
    <button class="small" disabled={task.busy} onclick={() => task.run(load)}>{t('body.browse')}</button>
  </p>
{:else if pages > 1}
  <div class="row pages">
    <Field
      label={t('body.page', { pages })}
      inputmode="numeric"
      bind:value={() => String(page), (text) => turn(Number(text))}
    />
    <button onclick={() => turn(page - 1)}>{t('body.previous')}</button>
    <button onclick={() => turn(page + 1)}>{t('body.next')}</button>
  </div>
{/if}

<!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard must be able to scroll it) -->
<pre
  class={view}
  role="group"
  aria-label={t('message.body')}
  tabindex="0">{#if view === 'json' && json && json.length <= COLOURED_MAX}{#each json as token, index (index)}<span
        class={token.kind}>{visibleLines(token.text)}</span
      >{/each}{:else}{plain()}{/if}</pre>

<style>
  pre {
    max-height: 50vh;
    padding: 12px;
    overflow: auto;
    border-radius: var(--radius);
    background: var(--sunken);
  }
  .text {
    word-break: break-all;
  }
  .hex {
    white-space: pre;
  }
  .key {
    color: var(--accent);
  }
  .string {
    color: var(--good);
  }
  .literal {
    color: var(--warn);
  }
  .pages {
    align-items: end;
  }
</style>
