<script lang="ts">
  import * as reads from '../../api/runs';
  import Filter from '../../components/Filter.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import Obstacles from './Obstacles.svelte';
  import RunActions from './RunActions.svelte';
  import RunBadges from './RunBadges.svelte';
  import RunSummary from './RunSummary.svelte';
  import { isFinished } from './states';
  import Timeline from './Timeline.svelte';

  let { workflow, id }: { workflow: string; id: string } = $props();

  const name = $derived({ workflow, id, partition: route.partition });
  // The first page is always loaded, because it has the input.
  const first = poll(() => reads.run(name));
  const later = poll(() => (route.params.from ? reads.run(name, route.params.from) : undefined));
</script>

<Page title={visible(id)}>
  {#snippet badges()}
    {#if first.data}<RunBadges run={first.data} />{/if}
  {/snippet}
  {#snippet actions()}
    {#if first.data}<RunActions {workflow} run={first.data} />{/if}
  {/snippet}
  <Loaded from={first}>
    {#snippet children(run)}
      {#if !isFinished(run.state)}<Obstacles {workflow} {run} />{/if}
      <RunSummary {workflow} {run} />
      <div class="row spread">
        <h2>{t('run.timeline')}</h2>
        {#if run.next || route.params.from}<Filter param="from" label={t('run.from')} />{/if}
      </div>
      {#if route.params.from}
        <Loaded from={later}>
          {#snippet children(page)}<Timeline {page} />{/snippet}
        </Loaded>
      {:else}
        <Timeline page={run} />
      {/if}
    {/snippet}
  </Loaded>
</Page>
