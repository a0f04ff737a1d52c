<!-- Says what keeps an unfinished run from continuing, besides what it waits for. -->
<script lang="ts">
  import * as reads from '../../api/reads';
  import { LOOKUPS_MAX, stuckSteps } from '../../api/steps';
  import type { RunPage } from '../../api/types';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { queueLink, runLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { callLink } from './callLink';

  let { workflow, run }: { workflow: string; run: RunPage } = $props();

  const steps = poll(() => stuckSteps({ workflow, ...run }, run.started_at));
  const queue = poll(() => reads.queue(workflow), 5000);

  const stuck = $derived(steps.data?.stuck ?? []);
  const open = $derived(steps.data?.open ?? 0);
  const isPaused = $derived(queue.data?.subscriptions[0]?.paused);
</script>

{#if run.behind || run.workers === 0 || isPaused || stuck.length > 0}
  <section class="notice warn" aria-label={t('blocked.title')}>
    <strong>{t('blocked.title')}</strong>
    {#if run.behind}
      <p>
        {t('blocked.behind')}
        <a href={runLink({ workflow, id: run.behind, partition: run.partition })}>{visible(run.behind)}</a>
      </p>
    {/if}
    {#if isPaused}<p>
        {t('blocked.workflowPaused')} <a href={queueLink({ queue: workflow })}>{t('common.queue')}</a>
      </p>{/if}
    {#if run.workers === 0}<p>{t('blocked.noWorker')}</p>{/if}
    {#each stuck as { kind, step, queue, id, isChild, reason } (step)}
      <p>
        {t(`blocked.${kind}`, { step, queue })}
        {#if reason}<code>{visible(reason)}</code>{/if}
        {#if kind !== 'missing'}
          <a href={callLink(queue, id, isChild)}>{t(isChild ? 'blocked.showChild' : 'blocked.showMessage')}</a>
        {/if}
      </p>
    {/each}
  </section>
{/if}
{#if open > LOOKUPS_MAX}<p class="muted">{t('blocked.cut', { n: LOOKUPS_MAX, open })}</p>{/if}
