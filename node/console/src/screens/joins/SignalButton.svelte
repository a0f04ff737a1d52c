<script lang="ts">
  import type { EventName } from '../../api/commands/events';
  import { t } from '../../i18n';
  import { askToSignal } from '../../state/feedback.svelte';

  let { name, partition }: EventName = $props();
</script>

<button onclick={() => askToSignal({ name, partition })}>{t('signal.verb')}</button>
