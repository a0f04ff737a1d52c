<script lang="ts">
  import * as find from '../../api/find';
  import type { Message, Progress } from '../../api/types';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import Standing from './Standing.svelte';

  let { queue, message, progress }: { queue: string; message: Message; progress: Progress } = $props();

  const partition = $derived(route.partition);
  const { id, position } = $derived(message);
  const status = poll(() => (id ? find.status({ queue, sub: progress.subscription, partition }, id) : undefined), 0);
  // A later message may have taken over the id.
  const own = $derived(status.data?.position === position ? status.data : undefined);
</script>

<Standing
  {queue}
  {partition}
  {position}
  id={own && id}
  progress={own ?? progress}
  content={message}
  title={t('settings.sub', { name: progress.subscription })}
/>
