<script lang="ts">
  import { untrack } from 'svelte';
  import { nextOf, order } from '../../api/order';
  import Loaded from '../../components/Loaded.svelte';
  import Problem from '../../components/Problem.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import { dateTime } from '../../i18n/format';
  import { hasKey, keyLabel } from '../../lib/keys';
  import { visible } from '../../lib/visible';
  import { cluster } from '../../state/cluster.svelte';
  import { keyLink, queueLink, statusLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { Task } from '../../state/task.svelte';
  import Joins from '../joins/Joins.svelte';
  import { preview } from '../messages/preview';
  import StateBadge from '../messages/StateBadge.svelte';
  import StateNote from '../messages/StateNote.svelte';
  import Highlight from './Highlight.svelte';
  import { highlights, idOf, placeOf, timeline, type Step } from './timeline';
  import { withTimer, withWaits } from './waits';

  let { text }: { text: string } = $props();

  // Each one makes requests of its own.
  const HIGHLIGHTS_MAX = 5;

  // Not polled: it scans every queue.
  const first = poll(() => order(text), 0);
  let found = $derived(first.data);
  const task = new Task();
  const searchOn = () => task.run(async () => (found = await order(text, found).load()));

  const next = $derived(found && nextOf(found));
  // The results are a snapshot, so they are judged by the time at which they came.
  const steps = $derived(
    found
      ? withWaits(
          timeline(text, found.found.subscriptions, found.waits),
          found.joins,
          untrack(() => cluster.now),
        )
      : [],
  );
  const joins = $derived(found?.joins.map((it) => withTimer(it, steps)) ?? []);
  const partial = $derived(found?.found.subscriptions.filter((it) => !it.complete) ?? []);

  const hrefOf = ({ source, position, content, id }: Step) =>
    content ? queueLink(source, 'messages', { message: position }) : statusLink(source, id ?? text);
</script>

<Loaded from={first}>
  {#if next}
    <p class="notice warn row spread">
      {t('search.moreQueues', { queue: next })}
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
    <Highlight {step} href={hrefOf(step)} />
  {/each}
  {#if joins.length > 0}<Joins {joins} />{/if}
  {#if found?.isCut}<p class="muted">{t('join.cut')}</p>{/if}
  {#if steps.length > 0 || joins.length > 0}<h2>{t('search.timeline')}</h2>{/if}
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
      {const { source, content, progress, wait } = $derived(step)}
      <td class="muted">{dateTime(step.published_at)}</td>
      <td><a class="strong clip" href={hrefOf(step)}>{visible(placeOf(source))} #{step.position}</a></td>
      <td><StateBadge {progress} {wait} /></td>
      <td><span class="clip">{visible(step.id ?? '')}</span></td>
      <td>
        {#if content && hasKey(content)}<a class="clip" href={keyLink(source, content)}>{keyLabel(content)}</a>{/if}
      </td>
      <td class="fill mono">{content && preview(content)}</td>
      <td><StateNote {progress} {content} {wait} /></td>
    {/snippet}
  </Table>
</Loaded>
