<script lang="ts">
  import { send } from '../../api/client';
  import { setPassword } from '../../api/commands/admin';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import { t } from '../../i18n';
  import PasswordField from './PasswordField.svelte';

  let { user, onclose }: { user: string; onclose: () => void } = $props();

  let password = $state('');
</script>

<ActionDialog
  title={t('users.passwordTitle', { user })}
  verb={t('common.save')}
  command={setPassword(user, 'PASSWORD')}
  perform={() => send<undefined>(setPassword(user, password).call)}
  {onclose}
>
  <PasswordField required bind:value={password} />
</ActionDialog>
