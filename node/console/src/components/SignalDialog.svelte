<!-- The outcome stays on the screen, because a signal that came too late may need a refund. -->
<script lang="ts">
  import { send } from '../api/client';
  import { signal, type EventName } from '../api/commands/events';
  import type { Schemas } from '../api/types';
  import { t } from '../i18n';
  import { isJson } from '../lib/values';
  import ActionDialog from './ActionDialog.svelte';
  import Dialog from './Dialog.svelte';
  import Field from './Field.svelte';

  let { event, onclose }: { event: EventName; onclose: () => void } = $props();

  const TONES = { delivered: 'good', kept: 'info', relayed: 'info', late: 'warn', duplicate: 'warn' };

  let value = $state('');
  let outcome = $state<Schemas['SignalOutcome']>();

  const title = $derived(t('signal.title', { name: event.name }));
  const json = $derived(value.trim() || 'null');
  const command = $derived(signal(event, json));
  const isValid = $derived(isJson(json));

  async function perform() {
    const answer = await send<Schemas['Signalled']>(command.call);
    outcome = answer.outcome;
    return t(`signal.${answer.outcome}`);
  }
</script>

{#if outcome}
  <Dialog {title} {onclose}>
    <p class="notice {TONES[outcome]}"><code>{outcome}</code> {t(`signal.${outcome}`)}</p>
  </Dialog>
{:else}
  <ActionDialog
    {title}
    verb={t('signal.verb')}
    {command}
    {perform}
    disabled={!isValid}
    onclose={() => outcome || onclose()}
  >
    <p>{t('signal.text')}</p>
    <Field label={t('signal.value')} hint={t(isValid ? 'signal.hint' : 'signal.notJson')} rows={4} bind:value />
  </ActionDialog>
{/if}
