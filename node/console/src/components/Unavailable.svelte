<script lang="ts">
  import { t } from '../i18n';

  let { partitions }: { partitions?: number[] | null } = $props();
</script>

{#if partitions}<p class="notice bad">{t('partition.unavailable', { list: partitions.join(', ') })}</p>{/if}
