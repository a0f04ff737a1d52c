<script lang="ts">
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';

  let { value = $bindable() }: { value: string } = $props();
</script>

<Field
  label={t('common.name')}
  hint={t('settings.nameHint')}
  pattern="[a-zA-Z0-9][\w.\-]*"
  maxlength={128}
  required
  bind:value
/>
