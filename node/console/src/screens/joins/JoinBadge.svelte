<script lang="ts">
  import { t } from '../../i18n';
  import { stateAt, type Join } from '../../lib/joins';
  import { cluster } from '../../state/cluster.svelte';

  let { join }: { join: Join } = $props();

  const TONES = {
    open: 'info',
    waiting: 'info',
    early: 'info',
    complete: 'good',
    delivered: 'good',
    timed_out: 'warn',
    ended: 'warn',
    late: 'warn',
  };
  const state = $derived(stateAt(join, cluster.now));
</script>

<span class="badge {TONES[state]}">{t(`join.${state}`)}</span>
