<script lang="ts">
  import type { Source, Stats } from '../../api/types';
  import Filter from '../../components/Filter.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import { t } from '../../i18n';
  import { linkHere, route } from '../../state/route.svelte';
  import MessageTable from './MessageTable.svelte';

  let { source, stats }: { source: Source; stats: Stats } = $props();

  const STATES = ['open', 'ready', 'leased', 'retrying', 'delayed', 'parked', 'done', 'any'] as const;
  const { state = 'open', contains, key, subject } = $derived(route.params);
  const counts = $derived({ ...stats, open: stats.length, done: 0, any: 0 });
</script>

<Tabs
  label={t('message.state')}
  current={state}
  tabs={STATES.map((id) => ({
    id,
    label: t(`state.${id}`),
    count: counts[id],
    href: linkHere({ state: id, from: undefined }),
  }))}
/>
<div class="row">
  <Filter param="contains" cursor="from" label={t('messages.contains')} />
  <Filter param="key" cursor="from" label={t('common.key')} />
  <Filter param="subject" cursor="from" label={t('messages.subject')} />
  <Filter param="from" label={t('messages.from')} />
</div>
<MessageTable {source} search={{ state, contains, key, subject }} />
