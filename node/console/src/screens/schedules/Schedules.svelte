<script lang="ts">
  import { deleteSchedule } from '../../api/commands/messages';
  import * as reads from '../../api/reads';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import { queueLink } from '../../state/links';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import { preview } from '../messages/preview';
  import CreateSchedule from './CreateSchedule.svelte';

  const list = poll(() => reads.schedules(route.params.after));
  let isCreating = $state(false);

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
    <button class="primary" onclick={() => (isCreating = true)}><Icon name="plus" />{t('schedules.create')}</button>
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
            {#if it.problem}<span class="bad toned" lang="en">{visible(it.problem)}</span>{:else}<Time
                at={it.next_at}
              />{/if}
          </td>
          <td class="muted"><Time at={it.last_at} /></td>
          <td class="fill mono">{preview(it.message)}</td>
          <td class="actions"><button class="danger" onclick={() => remove(it.name)}>{t('common.delete')}</button></td>
        {/snippet}
      </Table>
      <Pager param="after" next={more && schedules.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>

{#if isCreating}<CreateSchedule
    taken={list.data?.schedules.map((it) => it.name) ?? []}
    onclose={() => (isCreating = false)}
  />{/if}
