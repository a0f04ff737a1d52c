<script lang="ts">
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { route } from '../../state/route.svelte';
  import Results from './Results.svelte';

  const text = $derived(route.params.text);
</script>

<Page title={text ? t('search.for', { text }) : t('search.title')} lead={t('search.lead')}>
  {#if text}{#key text}<Results {text} />{/key}{/if}
</Page>
