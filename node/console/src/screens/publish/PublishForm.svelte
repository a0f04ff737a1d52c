<script lang="ts">
  import { untrack } from 'svelte';
  import { send } from '../../api/client';
  import { publish } from '../../api/commands/messages';
  import type { Schemas } from '../../api/types';
  import DurationField from '../../components/DurationField.svelte';
  import Equivalent from '../../components/Equivalent.svelte';
  import Field from '../../components/Field.svelte';
  import Icon from '../../components/Icon.svelte';
  import Problem from '../../components/Problem.svelte';
  import QueueField from '../../components/QueueField.svelte';
  import { t } from '../../i18n';
  import { bytes } from '../../i18n/format';
  import { randomId } from '../../lib/bytes';
  import { keyLabel } from '../../lib/keys';
  import { queueLink } from '../../state/links';
  import { route } from '../../state/route.svelte';
  import { Task } from '../../state/task.svelte';
  import { bodyFields, messageOf, type Form } from './form';

  let { initial }: { initial: Form } = $props();

  const task = new Task();
  const form = $state(untrack(() => initial));
  let queue = $derived(route.params.queue ?? '');
  let receipt = $state<Partial<Schemas['Receipt']> & { queue: string }>();
  let picker: HTMLInputElement;

  // The idempotency key lasts until an edit or a receipt, so that repeating a failed attempt cannot publish twice.
  let command = $derived(publish(queue, messageOf(form), randomId()));

  function submit(event: SubmitEvent) {
    event.preventDefault();
    task.run(async () => {
      const target = queue;
      receipt = undefined;
      // A message that is still in transit has no receipt.
      const { receipts } = await send<{ receipts?: Schemas['Receipt'][] }>(command.call);
      receipt = { ...receipts?.[0], queue: target };
      command = publish(queue, messageOf(form), randomId());
    });
  }

  async function attach() {
    const file = picker.files?.[0];
    if (file) Object.assign(form, bodyFields(new Uint8Array(await file.arrayBuffer())));
    picker.value = '';
  }
</script>

<div class="columns">
  <form class="card padded stack" onsubmit={submit}>
    <div class="fields">
      <QueueField bind:value={queue} />
      <Field label={t('common.key')} placeholder={keyLabel({ key_base64: form.keyBase64 })} bind:value={form.key} />
    </div>
    {#if form.attached}
      <p class="notice info row spread">
        {t('publish.attached', { size: bytes(form.attached.bytes) })}
        <button type="button" class="small" onclick={() => (form.attached = undefined)}>{t('common.remove')}</button>
      </p>
    {:else}
      <Field label={t('message.body')} rows={9} bind:value={form.body} />
    {/if}
    {#each form.headers as header, index (header)}
      <div class="header">
        <Field label={t('publish.header')} bind:value={header.name} />
        <Field label={t('common.value')} bind:value={header.value} />
        <button
          type="button"
          class="quiet"
          aria-label={t('common.remove')}
          onclick={() => form.headers.splice(index, 1)}
        >
          <Icon name="close" />
        </button>
      </div>
    {/each}
    <div class="row">
      <button type="button" class="small" onclick={() => form.headers.push({ name: '', value: '' })}>
        {t('publish.addHeader')}
      </button>
      <button type="button" class="small" onclick={() => picker.click()}>{t('publish.file')}</button>
      <input bind:this={picker} type="file" hidden onchange={attach} />
    </div>
    <div class="fields">
      <Field label={t('message.subject')} bind:value={form.subject} />
      <Field label={t('message.type')} bind:value={form.contentType} />
      <DurationField label={t('publish.delay')} bind:value={form.delay} />
      <DurationField label={t('setting.ttl_ms')} bind:value={form.ttl} />
      <Field label={t('message.id')} hint={t('publish.idHint')} bind:value={form.id} />
      <Field
        label={t('message.priority')}
        hint={t('publish.priorityHint')}
        pattern="\d\d?|1[01]\d|12[0-7]"
        bind:value={form.priority}
      />
    </div>
    <Problem error={task.error} />
    <div class="row">
      <button class="primary" disabled={task.busy}>{t('publish.verb')}</button>
      <p role="status">
        {#if receipt?.position}
          {t(receipt.duplicate ? 'publish.duplicate' : 'publish.stored')}
          <a href={queueLink(receipt, 'messages', { message: receipt.position })}>
            {t('message.title', { position: String(receipt.position) })}
          </a>
        {:else if receipt}
          {t(receipt.duplicate === undefined ? 'publish.inTransit' : 'publish.relayed')}
        {/if}
      </p>
    </div>
  </form>
  <div><div class="card padded"><Equivalent {command} /></div></div>
</div>

<style>
  .header {
    display: grid;
    grid-template-columns: 1fr 1fr auto;
    gap: 8px;
    align-items: end;
  }
</style>
