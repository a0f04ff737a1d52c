<script lang="ts">
  import { t } from '../i18n';
  import { linkHere, route } from '../state/route.svelte';

  /** `param` holds the cursor in the URL, so the browser's Back goes to the previous page. */
  let { param, next }: { param: string; next: string | number | false | null | undefined } = $props();
</script>

{#if next || route.params[param]}
  <div class="row">
    {#if route.params[param]}<a class="button" href={linkHere({ [param]: undefined })}>{t('common.firstPage')}</a>{/if}
    {#if next}<a class="button" href={linkHere({ [param]: next })}>{t('common.nextPage')}</a>{/if}
  </div>
{/if}
