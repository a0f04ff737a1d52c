<script lang="ts">
  import * as reads from '../../api/reads';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import { emptyForm, formLike } from './form';
  import PublishForm from './PublishForm.svelte';

  /** `queue/position` of a message to start from. */
  const like = $derived(route.params.like);

  function original(id: string) {
    // The queue's name may have slashes too.
    const slash = id.lastIndexOf('/');
    const [queue, position] = [id.slice(0, slash), id.slice(slash + 1)];
    const load = async (signal?: AbortSignal) =>
      formLike(await reads.message(queue, position).load(signal), await reads.body(queue, position).load(signal));
    return { id, load };
  }

  const copy = poll(() => (like ? original(like) : undefined), 0);
</script>

<Page title={t('nav.publish')} lead={t('publish.lead')}>
  {#if like}
    <Loaded from={copy}>
      {#snippet children(initial)}<PublishForm {initial} />{/snippet}
    </Loaded>
  {:else}
    <PublishForm initial={emptyForm()} />
  {/if}
</Page>
