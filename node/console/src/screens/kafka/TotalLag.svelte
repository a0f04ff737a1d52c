<script lang="ts">
  import type { KafkaOffset } from '../../api/types';
  import { t } from '../../i18n';
  import { number } from '../../i18n/format';
  import { totalLag } from './groups';

  let { offsets }: { offsets: KafkaOffset[] } = $props();

  const { lag, isComplete } = $derived(totalLag(offsets));
</script>

<span class="badge {isComplete ? 'neutral' : 'bad'}">
  {t('kafka.lag')}:
  {lag === undefined ? t('kafka.unavailable') : isComplete ? number(lag) : t('kafka.lagAtLeast', { n: number(lag) })}
</span>
