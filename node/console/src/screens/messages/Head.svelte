<script lang="ts">
  import type { Source } from '../../api/types';
  import { t } from '../../i18n';
  import MessageTable from './MessageTable.svelte';

  let { source }: { source: Source } = $props();
</script>

<h2>{t('messages.head')}</h2>
<MessageTable {source} search={{}} only={4} empty={t('messages.noneOpen')} />
