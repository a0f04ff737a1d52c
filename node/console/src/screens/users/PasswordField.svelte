<script lang="ts">
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';

  let { value = $bindable(), required }: { value: string; required: boolean } = $props();
</script>

<Field
  label={t('common.password')}
  hint={t('users.passwordHint')}
  type="password"
  autocomplete="new-password"
  minlength={8}
  {required}
  bind:value
/>
