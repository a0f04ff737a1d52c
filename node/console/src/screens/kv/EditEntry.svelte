<script lang="ts">
  import { untrack } from 'svelte';
  import { putEntry } from '../../api/commands/kv';
  import type { Entry } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import DurationField from '../../components/DurationField.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { bytesOf, toBase64 } from '../../lib/bytes';
  import { duration } from '../../lib/units';
  import { isEditable, visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';

  /** Version 0 is a new key. */
  let { entry, onclose }: { entry: Entry; onclose: () => void } = $props();

  const { version, expires_at, ...initial } = untrack(() => entry);
  const isBase64 = Boolean(initial.value_base64) || !isEditable(initial.value ?? '');

  let key = $state(initial.key);
  let value = $state(isBase64 ? toBase64(bytesOf(initial.value, initial.value_base64)) : (initial.value ?? ''));
  // A write replaces the expiry, so the form starts with the time that is left.
  let ttl = $state(expires_at ? `${Math.max(1, Math.ceil((Date.parse(expires_at) - cluster.now) / 1000))}s` : '');

  const command = $derived(
    putEntry(
      { key, ...(isBase64 ? { value_base64: value } : { value }), ttl_ms: duration.parse(ttl) || undefined },
      version,
    ),
  );
</script>

<ActionDialog title={version ? visible(key) : t('kv.create')} verb={t('common.save')} {command} {onclose}>
  {#if !version}<Field label={t('common.key')} required bind:value={key} />{/if}
  <Field
    label={t(isBase64 ? 'kv.base64' : 'common.value')}
    hint={version ? t('kv.guard', { version: String(version) }) : undefined}
    rows={7}
    bind:value
  />
  <DurationField label={t('setting.ttl_ms')} bind:value={ttl} />
</ActionDialog>
