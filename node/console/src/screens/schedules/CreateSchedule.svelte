<script lang="ts">
  import { putSchedule } from '../../api/commands/messages';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import Field from '../../components/Field.svelte';
  import QueueField from '../../components/QueueField.svelte';
  import { t } from '../../i18n';

  let { taken, onclose }: { taken: string[]; onclose: () => void } = $props();

  const form = $state({ name: '', queue: '', cron: '', zone: '', key: '', body: '', skip: false });
  const command = $derived(
    putSchedule(form.name, {
      queue: form.queue,
      cron: form.cron,
      time_zone: form.zone || undefined,
      skip_missed: form.skip || undefined,
      message: { body: form.body, key: form.key || undefined },
    }),
  );
</script>

<ActionDialog title={t('schedules.create')} verb={t('common.create')} {command} {onclose}>
  <div class="fields">
    <Field label={t('common.name')} required bind:value={form.name} />
    <QueueField bind:value={form.queue} />
    <Field label={t('schedules.cron')} placeholder="0 9 * * 1-5" required bind:value={form.cron} />
    <Field label={t('schedules.zone')} placeholder="UTC" bind:value={form.zone} />
  </div>
  <Field label={t('common.key')} bind:value={form.key} />
  <Field label={t('message.body')} rows={3} bind:value={form.body} />
  <Check label={t('schedules.skip')} bind:checked={form.skip} />
  {#if taken.includes(form.name)}<p class="notice warn">{t('schedules.replaces')}</p>{/if}
</ActionDialog>
