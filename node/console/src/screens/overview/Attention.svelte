<script lang="ts">
  import type { Schemas } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { age } from '../../i18n/format';
  import { visible } from '../../lib/visible';
  import { queueLink } from '../../state/links';

  let { cases, total }: { cases: Schemas['Attention'][]; total: number } = $props();
</script>

<h2>{t('overview.attention')}</h2>
<Table
  label={t('overview.attention')}
  columns={[
    t('common.queue'),
    t('overview.problem'),
    t('common.details'),
    { label: t('stat.oldest'), numeric: true },
    '',
  ]}
  rows={cases}
  id={(it) => `${it.queue}/${it.subscription}`}
  empty={t('overview.calm')}
>
  {#snippet cells({ queue, subscription, trouble, stats })}
    {const href = $derived(queueLink({ queue, sub: subscription }))}
    <td class="wrap">
      <a class="strong" {href}>{visible(queue)}{subscription === 'default' ? '' : ` / ${subscription}`}</a>
    </td>
    <td><span class={['badge', trouble === 'parked' ? 'bad' : 'warn']}>{t(`trouble.${trouble}`)}</span></td>
    <td>{t(`trouble.${trouble}.text`, stats)}</td>
    <td class="numeric">{age(stats.oldest_age_ms)}</td>
    <td class="actions"><a class="button" {href}>{t('overview.why')}</a></td>
  {/snippet}
</Table>
{#if total > cases.length}
  <p class="muted">{t('overview.more', { shown: cases.length, total })}</p>
{/if}
