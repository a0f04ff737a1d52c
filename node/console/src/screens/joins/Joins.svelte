<script lang="ts">
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { stateAt, type Join } from '../../lib/joins';
  import { visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';
  import { link } from '../../state/route.svelte';
  import JoinBadge from './JoinBadge.svelte';
  import SignalButton from './SignalButton.svelte';
  import { joinWords } from './words';

  let { joins }: { joins: Join[] } = $props();
</script>

<h2>{t('join.title')}</h2>
<Table
  label={t('join.title')}
  columns={[t('common.name'), t('join.kind'), t('message.state'), t('common.details'), '']}
  rows={joins}
  id={(it) => it.key}
>
  {#snippet cells(join)}
    <td><a class="strong clip" href={link('kv', { prefix: join.key })}>{visible(join.name)}</a></td>
    <td>{t(join.children ? 'join.fanIn' : 'message.event')}</td>
    <td><JoinBadge {join} /></td>
    <td class="wrap">{joinWords(join)}</td>
    <td class="actions">
      {#if stateAt(join, cluster.now) === 'waiting'}<SignalButton name={join.name} />{/if}
    </td>
  {/snippet}
</Table>
