<script lang="ts">
  import { send } from '../../api/client';
  import { createUser } from '../../api/commands/admin';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import PasswordField from './PasswordField.svelte';

  let { isFirst, onclose }: { isFirst: boolean; onclose: () => void } = $props();

  let name = $state('');
  let password = $state('');
  let isAdmin = $state(false);

  const commandWith = (secret: string) => createUser(name, password ? secret : undefined, isFirst || isAdmin);
</script>

<!-- The command on the screen has a placeholder for the password. -->
<ActionDialog
  title={t('users.create')}
  verb={t('common.create')}
  command={commandWith('PASSWORD')}
  perform={() => send<undefined>(commandWith(password).call)}
  {onclose}
>
  <Field label={t('common.name')} required bind:value={name} />
  <PasswordField required={isFirst} bind:value={password} />
  {#if isFirst}
    <p class="notice warn">{t('users.firstWarning')}</p>
  {:else}
    <Check label={t('users.admin')} bind:checked={isAdmin} />
  {/if}
</ActionDialog>
