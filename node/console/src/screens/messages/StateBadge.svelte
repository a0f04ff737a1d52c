<script lang="ts">
  import type { Progress } from '../../api/types';
  import { t } from '../../i18n';

  let { progress }: { progress: Progress } = $props();

  const TONES = { ready: 'neutral', leased: 'info', delayed: 'neutral', retrying: 'warn', parked: 'bad', done: 'good' };
</script>

{#if progress.with_key}
  <span class="badge warn">{t('state.withKey')}</span>
{:else}
  <span class="badge {TONES[progress.state]}">{t(`state.${progress.state}`)}</span>
{/if}
