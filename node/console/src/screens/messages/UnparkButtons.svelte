<script lang="ts">
  import type { Source, UnparkRequest } from '../../api/types';
  import { t } from '../../i18n';
  import { askToUnpark } from '../../state/feedback.svelte';

  let { source, selection }: { source: Source; selection: UnparkRequest } = $props();
</script>

<button onclick={() => askToUnpark('redrive', source, selection)}>{t('unpark.redrive')}</button>
<button class="danger" onclick={() => askToUnpark('discard', source, selection)}>{t('unpark.discard')}</button>
