<script lang="ts">
  import { send } from '../../api/client';
  import { createToken } from '../../api/commands/admin';
  import type { Schemas } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Code from '../../components/Code.svelte';
  import Dialog from '../../components/Dialog.svelte';
  import DurationField from '../../components/DurationField.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { duration } from '../../lib/units';

  let { user, onclose }: { user: string; onclose: () => void } = $props();

  let name = $state('');
  let ttl = $state('');
  let secret = $state<string>();
  const command = $derived(createToken(user, name, duration.parse(ttl) || undefined));
  const title = $derived(t('token.title', { user }));

  async function perform() {
    secret = (await send<Schemas['TokenSecret']>(command.call)).token;
  }
</script>

{#if secret}
  <Dialog {title} {onclose}>
    <p class="notice warn">{t('token.once')}</p>
    <Code label={t('login.token')} text={secret} />
  </Dialog>
{:else}
  <ActionDialog {title} verb={t('common.create')} {command} {perform} onclose={() => secret || onclose()}>
    <Field label={t('common.name')} required bind:value={name} />
    <DurationField label={t('setting.ttl_ms')} bind:value={ttl} />
  </ActionDialog>
{/if}
