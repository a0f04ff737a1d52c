<script lang="ts">
  import * as reads from '../api/reads';
  import { t } from '../i18n';
  import { poll } from '../state/poll.svelte';
  import Field from './Field.svelte';

  let { value = $bindable() }: { value: string } = $props();

  const id = $props.id();
  const matches = poll(() => reads.queues({ contains: value, limit: 20 }), 0);
</script>

<Field label={t('common.queue')} list={id} required bind:value />
<datalist {id}>
  {#each matches.data?.queues ?? [] as { name } (name)}<option value={name}></option>{/each}
</datalist>
