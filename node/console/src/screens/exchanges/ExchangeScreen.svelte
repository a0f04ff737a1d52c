<script lang="ts">
  import * as reads from '../../api/reads';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import BindingTable from './BindingTable.svelte';

  let { name }: { name: string } = $props();

  const list = poll(() => reads.bindings(name));
</script>

<Page title={visible(name)}>
  {#snippet badges()}<span class="badge info">{t('exchanges.one')}</span>{/snippet}
  <Loaded from={list}>
    {#snippet children({ bindings, more })}
      <BindingTable {bindings} end="target" />
      {#if more}<p class="muted">{t('bindings.cut')}</p>{/if}
    {/snippet}
  </Loaded>
</Page>
