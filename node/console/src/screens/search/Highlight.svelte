<!-- One step of a timeline in full. If it waits for something else, such as its key, that is shown too. -->
<script lang="ts">
  import * as reads from '../../api/reads';
  import type { Obstacle } from '../../api/types';
  import { t } from '../../i18n';
  import { keyLabel, keyOf } from '../../lib/keys';
  import { poll } from '../../state/poll.svelte';
  import Standing from '../message/Standing.svelte';
  import Cause from '../queue/Cause.svelte';
  import Cure from '../queue/Cure.svelte';
  import { obstacleOf } from '../queue/obstacles';
  import { sentence } from '../queue/sentence';
  import { placeOf, type Step } from './timeline';

  let { step, href }: { step: Step; href: string } = $props();

  const { source, position, progress } = $derived(step);
  const waits = $derived(progress.with_key || progress.state === 'ready');

  // The id is found even where the scan did not reach its message.
  const stored = poll(() => (waits && !step.content ? reads.search(source, { id: step.id }, 1) : undefined), 0);
  const content = $derived(step.content ?? stored.data?.messages[0]);
  const explanation = poll(() => (progress.state === 'ready' ? reads.explain(source) : undefined), 0);

  const obstacle = $derived.by((): Obstacle | undefined => {
    if (!content) return undefined;
    if (progress.with_key) return { kind: 'key_parked', count: 0, ...keyOf(content) };
    return obstacleOf({ ...content, position }, explanation.data?.obstacles ?? []);
  });
</script>

<Standing
  queue={source.queue}
  partition={source.partition}
  {position}
  id={step.id}
  {progress}
  {content}
  wait={step.wait}
  title="{placeOf(source)} #{position}"
  {href}
>
  {#if !step.isExact}<p class="muted">{t('search.inBody')}</p>{/if}
  {#if obstacle}
    <div class="row spread">
      <p>{progress.with_key ? t('search.behindKey', { key: keyLabel(obstacle) }) : sentence(obstacle)}</p>
      <div class="row"><Cure {source} {obstacle} /></div>
    </div>
    {#if obstacle.position || progress.with_key}<Cause {source} {obstacle} withStack />{/if}
  {/if}
</Standing>
