<script lang="ts">
  import { cancelRun, resumeRun } from '../../api/commands/runs';
  import type { Run } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import { t } from '../../i18n';
  import { may } from '../../state/session.svelte';
  import SignalRun from './SignalRun.svelte';
  import { isFinished } from './states';

  let { workflow, run }: { workflow: string; run: Run } = $props();

  const name = $derived({ workflow, id: run.id, key: run.key, partition: run.partition });
  let action = $state<'signal' | 'resume' | 'cancel'>();
  let force = $state(false);
  let ignoresArguments = $state(false);

  function onclose() {
    action = undefined;
    force = ignoresArguments = false;
  }
</script>

{#if !isFinished(run.state)}
  {#if may('publish', workflow)}<button onclick={() => (action = 'signal')}>{t('signal.verb')}</button>{/if}
  {#if may('redrive', workflow) && (run.state === 'parked' || run.state === 'waiting')}
    <button class={{ primary: run.state === 'parked' }} onclick={() => (action = 'resume')}>{t('run.resume')}</button>
  {/if}
  {#if may('manage', workflow)}<button class="danger" onclick={() => (action = 'cancel')}>
      {t('run.cancel')}
    </button>{/if}
{/if}

<!-- A dialog stays open when a poll removes its button. -->
{#if action === 'signal'}
  <SignalRun {name} waitingFor={run.waiting_for} {onclose} />
{:else if action === 'resume'}
  <ActionDialog
    title={t('run.resumeTitle', { id: run.id })}
    verb={t('run.resume')}
    command={resumeRun(name, ignoresArguments)}
    {onclose}
  >
    <p>{t('run.resumeText')}</p>
    <Check label={t('run.ignoreArguments')} bind:checked={ignoresArguments} />
  </ActionDialog>
{:else if action === 'cancel'}
  <ActionDialog
    title={t('run.cancelTitle', { id: run.id })}
    verb={t('run.cancel')}
    command={cancelRun(name, force)}
    danger
    {onclose}
  >
    <p>{t(force ? 'run.forceText' : 'run.cancelText')}</p>
    <Check label={t('run.force')} bind:checked={force} />
  </ActionDialog>
{/if}
