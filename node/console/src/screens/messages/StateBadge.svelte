<script lang="ts">
  import type { Progress } from '../../api/types';
  import { t, word } from '../../i18n';
  import type { Wait } from '../../lib/waits';

  let { progress, wait }: { progress: Progress & { outcome?: string | null }; wait?: Wait } = $props();

  const TONES = { ready: 'neutral', leased: 'info', delayed: 'neutral', retrying: 'warn', parked: 'bad', done: 'good' };
</script>

{#if progress.with_key}
  <span class="badge warn">{t('state.withKey')}</span>
{:else if wait?.phase === 'waiting'}
  {const text = $derived(t('wait.waiting', { name: wait.name }))}
  <span class="badge info" title={text}><span class="clip">{text}</span></span>
{:else if progress.outcome && progress.outcome !== 'acknowledged' && wait?.phase !== 'replaced'}
  <span class="badge warn">{word('outcome', progress.outcome)}</span>
{:else}
  <span class="badge {TONES[progress.state]}">{t(`state.${progress.state}`)}</span>
{/if}
