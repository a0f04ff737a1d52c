<script lang="ts">
  import { isScan, unpark, unparkAll } from '../api/commands/messages';
  import { t } from '../i18n';
  import { hasKey, keyLabel } from '../lib/keys';
  import { count } from '../lib/units';
  import type { Unparking } from '../state/feedback.svelte';
  import { poll } from '../state/poll.svelte';
  import ActionDialog from './ActionDialog.svelte';
  import Field from './Field.svelte';
  import Loaded from './Loaded.svelte';

  let { action, source, selection, onclose }: Unparking & { onclose: () => void } = $props();

  const RATE_OFFERED_FROM = 100;
  let rate = $state('');
  const request = $derived({ ...selection, per_second: count.parse(rate) || undefined });
  const isRedrive = $derived(action === 'redrive');

  const dryRun = poll(
    () => ({ id: 'dry run', load: (signal) => unparkAll(action, source, { ...selection, dry_run: true }, signal) }),
    0,
  );

  // A redrive that matches no message still frees a parked key whose messages were discarded.
  const isPossible = $derived(dryRun.data && (isRedrive || dryRun.data.messages > 0));

  const scope = $derived.by(() => {
    if (hasKey(selection)) return t('unpark.key', { key: keyLabel(selection) });
    if (selection.from_position) return t('unpark.one', { position: String(selection.from_position) });
    if (selection.positions) return t('unpark.selected', { n: selection.positions.length });
    if (selection.kind === '') return t('unpark.noReason');
    if (selection.kind) return t('unpark.reason', { reason: selection.kind });
    return t('unpark.all');
  });

  async function perform() {
    const done = isRedrive ? 'unpark.redriven' : 'unpark.discarded';
    const { messages, background } = await unparkAll(action, source, request);
    return background ? t('unpark.background') : t(done, { n: messages });
  }
</script>

<ActionDialog
  title={t(isRedrive ? 'unpark.redriveTitle' : 'unpark.discardTitle', { scope })}
  verb={t(isRedrive ? 'unpark.redrive' : 'unpark.discard')}
  command={unpark(action, source, request)}
  danger={!isRedrive}
  disabled={!isPossible}
  {perform}
  {onclose}
>
  <Loaded from={dryRun}>
    {#snippet children({ messages })}
      <p class={['notice', isRedrive ? 'info' : 'bad']}>
        <strong>{t('unpark.dryRun', { n: messages })}</strong>
        {t(isRedrive ? 'unpark.redriveText' : 'unpark.discardText')}
      </p>
      {#if typeof source.partition === 'number'}<p>{t('partition.only', { k: String(source.partition) })}</p>{/if}
      {#if !isRedrive && (selection.from_position || isScan(selection))}
        <p class="muted">{t('unpark.keyStays')}</p>
      {/if}
      {#if messages >= RATE_OFFERED_FROM && !isScan(selection)}
        <Field label={t('unpark.rate')} pattern={count.pattern} bind:value={rate} />
      {/if}
    {/snippet}
  </Loaded>
</ActionDialog>
