<script lang="ts">
  import * as find from '../../api/find';
  import type { Source } from '../../api/types';
  import Loaded from '../../components/Loaded.svelte';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import Standing from '../message/Standing.svelte';

  let { source, id }: { source: Source; id: string } = $props();

  const status = poll(() => find.status(source, id));
</script>

{#if status.error?.status === 404}
  <p class="muted">{t('status.unknown')}</p>
{:else}
  <Loaded from={status}>
    {#snippet children(progress)}
      <Standing
        queue={source.queue}
        partition={progress.partition}
        position={progress.position}
        {id}
        {progress}
        title={t('status.title', { id })}
      />
    {/snippet}
  </Loaded>
{/if}
