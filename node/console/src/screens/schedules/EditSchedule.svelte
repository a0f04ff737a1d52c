<script lang="ts">
  import { untrack } from 'svelte';
  import { putSchedule } from '../../api/commands/schedules';
  import type { Schedule } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import Field from '../../components/Field.svelte';
  import QueueField from '../../components/QueueField.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { bytesOf } from '../../lib/bytes';
  import { keyLabel } from '../../lib/keys';
  import { emptyForm, formLike, messageOf } from '../publish/form';
  import { isBlank } from './isBlank';

  /** Without a schedule, it creates one. */
  let { schedule, taken, onclose }: { schedule?: Schedule; taken: string[]; onclose: () => void } = $props();

  const old = untrack(() => schedule);
  const form = $state({ name: '', queue: '', cron: '', time_zone: '', skip_missed: false, ...old });
  // It also carries what the dialog does not show, such as headers.
  const message = $state(old ? formLike(old.message, bytesOf(old.message.body, old.message.body_base64)) : emptyForm());
  const command = $derived(
    putSchedule(form.name, {
      queue: form.queue,
      cron: form.cron,
      time_zone: form.time_zone || undefined,
      skip_missed: form.skip_missed || undefined,
      message: { ...messageOf(message), delay_ms: old?.message.delay_ms },
    }),
  );
</script>

<ActionDialog
  title={old ? t('schedules.one', { name: old.name }) : t('schedules.create')}
  verb={t(old ? 'common.save' : 'common.create')}
  {command}
  {onclose}
>
  <div class="fields">
    {#if !old}<Field label={t('common.name')} required bind:value={form.name} />{/if}
    <QueueField bind:value={form.queue} />
    <Field label={t('schedules.cron')} placeholder="0 9 * * 1-5" required bind:value={form.cron} />
    <Field label={t('schedules.zone')} placeholder="UTC" bind:value={form.time_zone} />
  </div>
  <Field label={t('common.key')} placeholder={keyLabel({ key_base64: message.keyBase64 })} bind:value={message.key} />
  {#if message.attached}
    <p class="notice info">{t('publish.attached', { size: bytes(message.attached.bytes) })}</p>
  {:else}
    <Field label={t('message.body')} rows={3} bind:value={message.body} />
  {/if}
  <Check label={t('schedules.skip')} bind:checked={form.skip_missed} />
  {#if old && isBlank(old.message)}<p class="notice warn">{t('schedules.blank')}</p>{/if}
  {#if !old && taken.includes(form.name)}<p class="notice warn">{t('schedules.replaces')}</p>{/if}
</ActionDialog>
