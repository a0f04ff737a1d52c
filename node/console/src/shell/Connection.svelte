<!-- Watches the cluster for every screen, and says when the data on the page may be old. -->
<script lang="ts">
  import { untrack } from 'svelte';
  import * as reads from '../api/reads';
  import { t } from '../i18n';
  import { healthOf } from '../lib/health';
  import { shardOf } from '../lib/shards';
  import { cluster } from '../state/cluster.svelte';
  import { notify } from '../state/feedback.svelte';
  import { poll, refresh } from '../state/poll.svelte';
  import { route } from '../state/route.svelte';

  const status = poll(reads.cluster);
  const health = $derived(status.data && healthOf(status.data));
  const layout = $derived(status.data?.layout);
  let leader: string | undefined;

  $effect(() => {
    const next = status.data;
    if (!next) return;
    untrack(() => {
      cluster.observe(next);
      if (leader && next.leader && next.leader !== leader) {
        notify(t(next.layout ? 'connection.newFirstLeader' : 'connection.newLeader', { leader: next.leader }));
        refresh();
      }
      leader = next.leader ?? leader;
    });
  });
</script>

{#if status.error?.isTransient}
  <p class="notice bad" role="alert">
    <strong>{t('error.unreachable')}</strong>
    {t('connection.kept')}
  </p>
{:else if layout && health?.level === 'down'}
  <p class="notice bad" role="alert">
    <strong>{t('shard.stopped', { ids: health.stopped.join(', ') })}.</strong>
    {#if health.silent.length}{t('connection.silent', { names: health.silent.join(', ') })}{/if}
    {#if health.stopped.includes(0)}{t('connection.noCatalogue')}{/if}
    {t(health.stopped.includes(shardOf(layout, route.namespace)) ? 'connection.affected' : 'connection.unaffected', {
      namespace: route.namespace,
    })}
  </p>
{:else if health?.level === 'down'}
  <p class="notice bad" role="alert">
    <strong>{t(health.spare < 0 ? 'connection.noMajority' : 'connection.noLeader')}</strong>
    {t('connection.kept')}
  </p>
{:else if health?.silent.length}
  <p class="notice warn" role="alert">
    <strong>{t('connection.silent', { names: health.silent.join(', ') })}</strong>
    {t(layout ? 'connection.shardMajority' : 'connection.majority')}
  </p>
{/if}
