<script lang="ts">
  import type { Progress } from '../../api/types';
  import { t, word } from '../../i18n';

  let { progress }: { progress: Progress & { outcome?: string | null } } = $props();

  const TONES = { ready: 'neutral', leased: 'info', delayed: 'neutral', retrying: 'warn', parked: 'bad', done: 'good' };
</script>

{#if progress.with_key}
  <span class="badge warn">{t('state.withKey')}</span>
{:else if progress.outcome && progress.outcome !== 'acknowledged'}
  <span class="badge warn">{word('outcome', progress.outcome)}</span>
{:else}
  <span class="badge {TONES[progress.state]}">{t(`state.${progress.state}`)}</span>
{/if}
