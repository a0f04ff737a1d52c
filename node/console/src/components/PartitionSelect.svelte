<!-- Chooses the partition in the URL. Positions and cursors mean nothing in another one, so they are dropped. -->
<script lang="ts">
  import { t } from '../i18n';
  import { go, linkHere, route } from '../state/route.svelte';

  /** Without `hasAll`, no choice means partition 0. */
  let { count, hasAll = false }: { count: number; hasAll?: boolean } = $props();

  const choose = (value: string) =>
    go(linkHere({ partition: value || undefined, from: undefined, after: undefined, message: undefined }));
</script>

<select
  aria-label={t('partition.one')}
  value={String(route.partition ?? (hasAll ? '' : 0))}
  onchange={(event) => choose(event.currentTarget.value)}
>
  {#if hasAll}<option value="">{t('partition.all')}</option>{/if}
  {#each { length: count }, k}<option value={String(k)}>{t('partition.named', { k: String(k) })}</option>{/each}
</select>

<style>
  select {
    width: auto;
  }
</style>
