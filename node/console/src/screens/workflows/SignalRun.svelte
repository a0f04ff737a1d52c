<script lang="ts">
  import { untrack } from 'svelte';
  import { send } from '../../api/client';
  import { signalRun } from '../../api/commands/runs';
  import type { RunName, Schemas } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { randomId } from '../../lib/bytes';
  import { isJson } from '../../lib/values';

  let { name, waitingFor, onclose }: { name: RunName; waitingFor?: string | null; onclose: () => void } = $props();

  // Workers describe their waits as in "sleep, event payment".
  let event = $state(untrack(() => waitingFor?.match(/^(?:sleep, )*event (.+?)(?:, |$)/)?.[1] ?? ''));
  let value = $state('');
  // With an id, sending again after a lost answer is safe.
  let signalId = $state(randomId());

  const json = $derived(value.trim() || 'null');
  const isValid = $derived(isJson(json));
  const command = $derived(signalRun(name, event, json, signalId || undefined));

  async function perform() {
    const { duplicate } = await send<Schemas['RunReceipt']>(command.call);
    return t(duplicate ? 'run.signalRepeated' : 'run.signalled');
  }
</script>

<ActionDialog
  title={t('run.signalTitle', { id: name.id })}
  verb={t('signal.verb')}
  {command}
  {perform}
  disabled={!isValid}
  {onclose}
>
  <p>{t('run.signalText')}</p>
  <Field label={t('message.event')} required bind:value={event} />
  <Field label={t('signal.value')} hint={t(isValid ? 'run.valueHint' : 'signal.notJson')} rows={4} bind:value />
  <Field label={t('run.signalId')} hint={t('run.signalIdHint')} bind:value={signalId} />
</ActionDialog>
