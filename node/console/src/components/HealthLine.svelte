<script lang="ts">
  import { t } from '../i18n';
  import { healthOf } from '../lib/health';
  import { cluster } from '../state/cluster.svelte';

  const TONES = { healthy: 'good', degraded: 'warn', down: 'bad' };
</script>

{#if cluster.status}
  {const { level, up, spare, stopped } = $derived(healthOf(cluster.status))}
  {const { leader, members, release, layout } = $derived(cluster.status)}
  <p class="card row {TONES[level]}">
    <span class="dot"></span>
    <b class="strong toned">
      {layout && level === 'down' ? t('shard.stopped', { ids: stopped.join(', ') }) : t(`cluster.${level}`)}
    </b>
    <span class="muted">
      {t(layout ? 'node.count' : 'cluster.up', { up, all: members.length })}
      {#if level !== 'down'}
        · {layout ? t('shard.count', { n: layout.shards.length }) : t('cluster.leader', { leader })} ·
        {spare > 0 ? t('cluster.spare', { n: spare }) : t('cluster.noSpare')}
      {/if}
      · v{release}
    </span>
  </p>
{/if}

<style>
  p {
    padding: 10px 14px;
  }
</style>
