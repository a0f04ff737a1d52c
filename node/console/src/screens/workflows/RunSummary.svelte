<script lang="ts">
  import type { RunPage } from '../../api/types';
  import { splitRun } from '../../api/workflows';
  import Block from '../../components/Block.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { keyLabel } from '../../lib/keys';
  import { visible, visibleLines } from '../../lib/visible';
  import { runLink, workflowLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import Value from './Value.svelte';

  let { workflow, run }: { workflow: string; run: RunPage } = $props();

  const start = $derived(run.timeline.find((it) => it.kind === 'started'));
  const parent = poll(() => (start?.name ? splitRun(start.name) : undefined), 0);
</script>

{#snippet value(label: string, json?: string, base64?: string | null)}
  {#if json || base64}
    <div>
      <p class="muted">{label}</p>
      <Value {label} {json} {base64} />
    </div>
  {/if}
{/snippet}

{#if run.error}
  <section class="card padded stack" aria-label={t('run.error')}>
    <h2>{t('run.error')}</h2>
    <pre class="bad toned strong">{visibleLines(run.error)}</pre>
    {#if run.stack}<Block label={t('message.stack')} text={run.stack} />{/if}
  </section>
{/if}
<section class="card padded columns" aria-label={t('common.details')}>
  <dl class="facts">
    <dt>{t('setting.workflow')}</dt>
    <dd><a href={workflowLink(workflow)}>{visible(workflow)}</a></dd>
    {#if start?.name}
      <dt>{t('run.parent')}</dt>
      <dd>
        {#if parent.data}<a href={runLink(parent.data)}>{visible(start.name)}</a>{:else}{visible(start.name)}{/if}
      </dd>
    {/if}
    <dt>{t('common.key')}</dt>
    <dd class="mono">{keyLabel(run) || '–'}</dd>
    {#if typeof run.partition === 'number'}
      <dt>{t('partition.one')}</dt>
      <dd>{run.partition}</dd>
    {/if}
    <dt>{t('run.started')}</dt>
    <dd><Time at={run.started_at} /></dd>
    {#if run.ended_at}
      <dt>{t('run.ended')}</dt>
      <dd><Time at={run.ended_at} /></dd>
    {/if}
    {#if run.worker}
      <dt>{t('run.worker')}</dt>
      <dd>{visible(run.worker)}</dd>
    {/if}
    {#if run.waiting_for}
      <dt>{t('run.waitingFor')}</dt>
      <dd class="strong" lang="en">{visible(run.waiting_for)}</dd>
    {/if}
    {#if run.wakes_at}
      <dt>{t('run.wakes')}</dt>
      <dd><Time at={run.wakes_at} /></dd>
    {/if}
  </dl>
  <div class="stack">
    {@render value(t('run.input'), start?.value, start?.value_base64)}
    {@render value(t('status.result'), run.result, run.result_base64)}
  </div>
</section>

<style>
  dl {
    align-content: start;
  }
</style>
