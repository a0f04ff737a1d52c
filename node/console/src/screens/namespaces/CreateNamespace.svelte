<script lang="ts">
  import { send } from '../../api/client';
  import { createNamespace } from '../../api/commands/admin';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import { t } from '../../i18n';
  import { cluster } from '../../state/cluster.svelte';
  import NameField from '../settings/NameField.svelte';

  let { onclose }: { onclose: () => void } = $props();

  let name = $state('');
  let inDataShard = $state(false);
  let isWaiting = $state(false);
  const isFirst = $derived(!cluster.status?.layout?.shards.some((it) => it.id > 0 && it.active));
  const command = $derived(createNamespace(name, inDataShard));

  async function perform() {
    isWaiting = inDataShard;
    await send(command.call).finally(() => (isWaiting = false));
  }
</script>

<ActionDialog title={t('namespace.create')} verb={t('common.create')} {command} {perform} {onclose}>
  <NameField bind:value={name} />
  <div>
    <Check label={t('namespace.inDataShard')} bind:checked={inDataShard} />
    <p class="muted">{t('namespace.inDataShardHint')}</p>
  </div>
  {#if inDataShard && isFirst}<p class="notice warn">{t('namespace.firstWarning')}</p>{/if}
  {#if isWaiting}<p class="notice info" role="status">{t('namespace.waiting')}</p>{/if}
</ActionDialog>
