<script lang="ts">
  import { endpoints } from '../../api/openapi';
  import * as reads from '../../api/reads';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import Operation from './Operation.svelte';

  const spec = poll(reads.openApi, 0);
  const wanted = $derived(route.params.contains?.toLowerCase() ?? '');
</script>

<Page title={t('nav.api')} lead={t('api.lead')}>
  <div class="row"><Filter param="contains" label={t('api.filter')} /></div>
  <Loaded from={spec}>
    {#snippet children(api)}
      {const found = $derived(
        endpoints(api).filter((it) => `${it.method} ${it.path} ${it.summary}`.toLowerCase().includes(wanted)),
      )}
      {#each new Set(found.map((it) => it.tags?.[0])) as tag (tag)}
        <h2 lang="en">{tag}</h2>
        <div class="card">
          {#each found.filter((it) => it.tags?.[0] === tag) as endpoint (endpoint.method + endpoint.path)}<Operation
              {api}
              {endpoint}
            />{/each}
        </div>
      {:else}
        <p class="muted">{t('common.nothing')}</p>
      {/each}
    {/snippet}
  </Loaded>
</Page>

<style>
  h2 {
    text-transform: capitalize;
  }
</style>
