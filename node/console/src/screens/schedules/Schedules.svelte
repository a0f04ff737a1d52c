<script lang="ts">
  import { publish } from '../../api/commands/messages';
  import { deleteSchedule, switchSchedule } from '../../api/commands/schedules';
  import * as reads from '../../api/reads';
  import type { Schedule } from '../../api/types';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { randomId } from '../../lib/bytes';
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import { queueLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import { preview } from '../messages/preview';
  import EditSchedule from './EditSchedule.svelte';
  import { isBlank } from './isBlank';

  const list = poll(() => reads.schedules(route.params.after));
  let editing = $state.raw<{ schedule?: Schedule }>();

  const run = ({ name, queue, message }: Schedule) =>
    ask({
      title: t('schedules.one', { name }),
      text: `${t('schedules.runText', { queue })} ${isBlank(message) ? t('schedules.blank') : ''}`,
      verb: t('schedules.run'),
      command: publish(queue, message, randomId()),
    });

  const toggle = (name: string, action: 'pause' | 'resume') =>
    ask({
      title: t('schedules.one', { name }),
      text: t(`schedules.${action}Text`),
      verb: t(`sub.${action}`),
      command: switchSchedule(name, action),
    });

  const remove = (name: string) =>
    ask({
      title: t('common.deleteTitle', { name }),
      text: t('schedules.deleteText'),
      verb: t('common.delete'),
      command: deleteSchedule(name),
      danger: true,
    });
</script>

<Page title={t('nav.schedules')} lead={t('schedules.lead')}>
  {#snippet actions()}
    <button class="primary" onclick={() => (editing = {})}><Icon name="plus" />{t('schedules.create')}</button>
  {/snippet}
  <Loaded from={list}>
    {#snippet children({ schedules, more })}
      <Table
        label={t('nav.schedules')}
        columns={[
          t('common.name'),
          t('common.queue'),
          t('schedules.cron'),
          t('schedules.next'),
          t('schedules.last'),
          t('message.body'),
          '',
        ]}
        rows={schedules}
        id={(it) => it.name}
        empty={t('schedules.empty')}
      >
        {#snippet cells(it)}
          <td class="strong">{visible(it.name)}</td>
          <td class="wrap"><a href={queueLink(it)}>{visible(it.queue)}</a></td>
          <td><code>{visible(it.cron)}</code> <span class="muted">{visible(it.time_zone) || 'UTC'}</span></td>
          <td>
            {#if it.paused}<span class="badge warn">{t('trouble.paused')}</span>{:else if it.problem}<span
                class="bad toned"
                lang="en"
              >
                {visible(it.problem)}
              </span>{:else}<Time at={it.next_at} />{/if}
          </td>
          <td class="muted"><Time at={it.last_at} /></td>
          <td class="fill mono">{preview(it.message)}</td>
          <td class="actions">
            {const action = $derived(it.paused ? 'resume' : 'pause')}
            <button onclick={() => run(it)}>{t('schedules.run')}</button>
            <button onclick={() => toggle(it.name, action)}>{t(`sub.${action}`)}</button>
            <button onclick={() => (editing = { schedule: it })}>{t('common.edit')}</button>
            <button class="danger" onclick={() => remove(it.name)}>{t('common.delete')}</button>
          </td>
        {/snippet}
      </Table>
      <Pager param="after" next={more && schedules.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>

{#if editing}<EditSchedule
    schedule={editing.schedule}
    taken={list.data?.schedules.map((it) => it.name) ?? []}
    onclose={() => (editing = undefined)}
  />{/if}
