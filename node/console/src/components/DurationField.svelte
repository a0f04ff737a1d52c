<script lang="ts">
  import { t } from '../i18n';
  import { duration } from '../lib/units';
  import Field from './Field.svelte';

  let { label, value = $bindable(), required }: { label: string; value: string; required?: boolean } = $props();
</script>

<Field {label} {required} pattern={duration.pattern} hint={t('common.durationHint')} bind:value />
