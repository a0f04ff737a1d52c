<script lang="ts">
  import { find } from '../../api/find';
  import Loaded from '../../components/Loaded.svelte';
  import Problem from '../../components/Problem.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { dateTime } from '../../i18n/format';
  import { hasKey, keyLabel } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { keyLink, queueLink, statusLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { Task } from '../../state/task.svelte';
  import { preview } from '../messages/preview';
  import StateBadge from '../messages/StateBadge.svelte';
  import StateNote from '../messages/StateNote.svelte';
  import Highlight from './Highlight.svelte';
  import { highlights, idOf, placeOf, timeline, type Step } from './timeline';

  let { text }: { text: string } = $props();

  // Each one makes requests of its own.
  const HIGHLIGHTS_MAX = 5;

  // Not polled: it scans every queue.
  const first = poll(() => find(text), 0);
  let found = $derived(first.data);
  const task = new Task();
  const searchOn = () => task.run(async () => (found = await find(text, found).load()));

  const steps = $derived(timeline(text, found?.subscriptions ?? []));
  const partial = $derived(found?.subscriptions.filter((it) => !it.complete) ?? []);

  const hrefOf = ({ source, position, content }: Step) =>
    content ? queueLink(source, 'messages', { message: position }) : statusLink(source, text);
</script>

<Loaded from={first}>
  {#if found?.next}
    <p class="notice warn row spread">
      {t('search.moreQueues', { queue: found.next })}
      <button class="small" disabled={task.busy} onclick={searchOn}>{t('search.on')}</button>
    </p>
    <Problem error={task.error} />
  {/if}
  {#if partial.length > 0}
    <details class="notice warn" open={steps.length === 0}>
      <summary>{t('search.partial', { n: partial.length })}</summary>
      <ul>
        {#each partial as { queue, subscription: sub, partition } (`${queue}/${sub}@${partition}`)}
          <li>
            <p>
              {visible(placeOf({ queue, sub, partition }))}:
              <a href={queueLink({ queue, sub, partition }, 'messages', { state: 'any', key: text })}>
                {t('search.byKey')}
              </a>,
              <a href={queueLink({ queue, sub, partition }, 'messages', { state: 'any', contains: text })}>
                {t('search.byBody')}
              </a>
            </p>
          </li>
        {/each}
      </ul>
    </details>
  {/if}
  {#each highlights(steps).slice(0, HIGHLIGHTS_MAX) as step (idOf(step))}
    <Highlight {step} {text} href={hrefOf(step)} />
  {/each}
  {#if steps.length > 0}<h2>{t('search.timeline')}</h2>{/if}
  <Table
    label={t('search.timeline')}
    columns={[
      t('message.published'),
      t('common.queue'),
      t('message.state'),
      t('message.id'),
      t('common.key'),
      t('message.body'),
      t('common.details'),
    ]}
    rows={steps}
    id={idOf}
    empty={t('search.nothing')}
  >
    {#snippet cells(step)}
      {const { source, content, progress } = $derived(step)}
      <td class="muted">{dateTime(step.published_at)}</td>
      <td><a class="strong clip" href={hrefOf(step)}>{visible(placeOf(source))} #{step.position}</a></td>
      <td><StateBadge {progress} /></td>
      <td><span class="clip">{visible(content ? (content.id ?? '') : text)}</span></td>
      <td>
        {#if content && hasKey(content)}<a class="clip" href={keyLink(source, content)}>{keyLabel(content)}</a>{/if}
      </td>
      <td class="fill mono">{content && preview(content)}</td>
      <td><StateNote {progress} /></td>
    {/snippet}
  </Table>
</Loaded>
