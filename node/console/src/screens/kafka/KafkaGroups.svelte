<script lang="ts">
  import * as reads from '../../api/reads';
  import Code from '../../components/Code.svelte';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import Group from './Group.svelte';
  import { groupBy } from './groups';

  const list = poll(() => reads.kafkaGroups(route.params.group));
  const wanted = $derived(route.params.contains ?? '');
</script>

<Page title={t('nav.kafka-groups')} lead={t('kafka.lead')}>
  {#if list.data?.more || route.params.group}
    <div class="row"><Filter param="group" label={t('kafka.exact')} /></div>
  {/if}
  <Loaded from={list}>
    {#snippet children({ offsets, more })}
      {#if more}<p class="notice warn">{t('kafka.cut', { n: offsets.length })}</p>{/if}
      {#if offsets.length === 0 && !route.params.group}
        <div class="card padded stack">
          <p class="muted">{t('kafka.empty')}</p>
          <Code label="kcat" text="kcat -b HOST:9092 -G billing -o beginning orders" />
        </div>
      {:else}
        <div class="row"><Filter param="contains" label={t('kafka.filter')} /></div>
        <div class="card">
          {#each groupBy(offsets, 'group').filter(([name]) => name.includes(wanted)) as [name, own] (name)}
            <Group {name} offsets={own} />
          {:else}
            <p class="muted padded">{t('common.nothing')}</p>
          {/each}
        </div>
      {/if}
    {/snippet}
  </Loaded>
</Page>
