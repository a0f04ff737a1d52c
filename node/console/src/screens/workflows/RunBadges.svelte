<script lang="ts">
  import type { Run } from '../../api/types';
  import { t } from '../../i18n';
  import { isFinished, TONES } from './states';

  let { run }: { run: Run } = $props();
</script>

<span class="badge {TONES[run.state]}">{t(`run.${run.state}`)}</span>
{#if run.cancel_requested && !isFinished(run.state)}<span class="badge warn">{t('run.cancelling')}</span>{/if}
{#if run.unread > 0}<span class="badge info">{t('run.unread', { n: run.unread })}</span>{/if}
