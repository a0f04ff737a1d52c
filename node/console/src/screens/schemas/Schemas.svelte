<script lang="ts">
  import * as registry from '../../api/registry';
  import Code from '../../components/Code.svelte';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { visibleLines } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';
  import Subject from './Subject.svelte';

  const SHOWN_MAX = 200;

  const list = poll(registry.subjects, 10_000);
  const subject = $derived(route.params.subject);
</script>

<Page title={t('nav.schemas')} lead={t('schemas.lead')}>
  {#if subject}<Subject name={subject} />{/if}
  <Loaded from={list}>
    {#snippet children(names)}
      {const found = $derived(names.filter((name) => name.includes(route.params.contains ?? '')))}
      {#if names.length === 0}
        <div class="card padded stack">
          <p class="muted">{t('schemas.empty')}</p>
          <Code label="quorate" text="quorate queue create orders --schema order.schema.json" />
        </div>
      {:else}
        <div class="row"><Filter param="contains" label={t('schemas.filter')} /></div>
        {#if found.length > SHOWN_MAX}<p class="notice warn">{t('schemas.cut', { n: SHOWN_MAX })}</p>{/if}
        <div class="card padded stack">
          {#each found.slice(0, SHOWN_MAX) as name (name)}
            <a href={linkHere({ subject: name, version: undefined })}>{visibleLines(name)}</a>
          {:else}
            <p class="muted">{t('common.nothing')}</p>
          {/each}
        </div>
      {/if}
    {/snippet}
  </Loaded>
</Page>
