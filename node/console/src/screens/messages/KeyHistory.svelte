<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Source } from '../../api/types';
  import { t } from '../../i18n';
  import { hasKey, keyLabel, keyOf } from '../../lib/keys';
  import { askToUnpark } from '../../state/feedback.svelte';
  import { searchLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import MessageTable from './MessageTable.svelte';

  let { source }: { source: Source } = $props();

  const key = $derived(keyOf(route.params));
  const parked = poll(() => (hasKey(key) ? reads.search(source, { state: 'parked', ...key }, 1) : undefined), 3000);
</script>

<div class="row spread">
  <div>
    <h2>{t('key.history')}: {keyLabel(key)}</h2>
    <p class="muted">{t('key.lead')}</p>
  </div>
  <div class="row">
    {#if key.key}<a class="button" href={searchLink(key.key)}>{t('key.everywhere')}</a>{/if}
    {#if parked.data?.messages.length}
      <button class="danger" onclick={() => askToUnpark('discard', source, key)}>{t('key.discard')}</button>
      <button onclick={() => askToUnpark('redrive', source, key)}>{t('key.redrive')}</button>
    {/if}
  </div>
</div>
<MessageTable {source} search={{ state: 'any', ...key }} />
