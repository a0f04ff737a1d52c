<script lang="ts">
  import { deleteQueue, deleteSub, purgeQueue, putQueue, putSub, putSubOptions } from '../../api/commands/queues';
  import type { Queue, Subscription } from '../../api/types';
  import { t } from '../../i18n';
  import { ask } from '../../state/feedback.svelte';
  import { queueLink } from '../../state/links';
  import { go, link } from '../../state/route.svelte';
  import { DELIVERY, LIMITS, STORAGE } from './fields';
  import SettingsCard from './SettingsCard.svelte';
  import { supported } from './supported';

  let { queue, sub }: { queue: Queue; sub?: Subscription } = $props();

  const name = $derived(queue.name);
  const isWorkflow = $derived(Boolean(queue.settings.workflow));
  // The API has 0 for an option that is not set.
  const options = $derived(Object.fromEntries(Object.entries(sub?.options ?? {}).filter(([, value]) => value)));

  function loss(of: (sub: Subscription) => number): string {
    const n = queue.subscriptions.reduce((sum, it) => sum + of(it), 0);
    const lost = t('queue.loss', { n });
    return queue.subscriptions.length > 1 ? `${lost} ${t('queue.lossSum')}` : lost;
  }

  const purge = () =>
    ask({
      title: t('queue.purgeTitle', { name }),
      text: `${loss(({ stats }) => stats.length - stats.leased)} ${t('queue.purgeKeeps')}`,
      verb: t('queue.purge'),
      command: purgeQueue(name),
      danger: true,
      typeName: name,
    });

  const remove = () =>
    ask({
      title: t('common.deleteTitle', { name }),
      text: sub ? `${loss(({ stats }) => stats.length)} ${t('queue.deleteText')}` : t('queue.deleteStored'),
      verb: t('queue.delete'),
      command: deleteQueue(name),
      danger: true,
      typeName: name,
      ondone: () => go(link('queues')),
    });

  function removeSub(sub: Subscription) {
    const rest = queueLink({ queue: name });
    ask({
      title: t('common.deleteTitle', { name: `${name} / ${sub.name}` }),
      text: t('queue.loss', { n: sub.stats.length }),
      verb: t('sub.delete'),
      command: deleteSub({ queue: name, sub: sub.name }),
      danger: true,
      typeName: sub.name,
      ondone: () => go(rest),
    });
  }
</script>

<div class="columns">
  {#if sub}
    <SettingsCard
      title={t('settings.sub', { name: sub.name })}
      fields={supported(DELIVERY, isWorkflow)}
      current={sub}
      commandFor={(...change) => putSub({ queue: name, sub: sub.name }, ...change)}
    />
  {/if}
  <div class="stack">
    {#if sub}
      <SettingsCard
        title={t('limits.title')}
        fields={LIMITS}
        current={{ settings: options, revision: 0 }}
        commandFor={(changed) => putSubOptions({ queue: name, sub: sub.name }, changed)}
      />
    {/if}
    <SettingsCard
      title={t('settings.queue', { name })}
      fields={supported(STORAGE, isWorkflow)}
      current={queue}
      commandFor={(...change) => putQueue(name, ...change)}
    />
    <div class="card padded stack">
      <h2>{t('settings.danger')}</h2>
      <div class="row">
        {#if sub && !isWorkflow}<button class="danger" onclick={purge}>{t('queue.purge')}</button>{/if}
        {#if sub && queue.subscriptions.length > 1}<button class="danger" onclick={() => removeSub(sub)}>
            {t('sub.delete')}
          </button>{/if}
        <button class="danger" onclick={remove}>{t('queue.delete')}</button>
      </div>
    </div>
  </div>
</div>
