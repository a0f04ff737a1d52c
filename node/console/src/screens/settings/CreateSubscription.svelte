<script lang="ts">
  import { putSub } from '../../api/commands/queues';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { queueLink } from '../../state/links';
  import { go } from '../../state/route.svelte';
  import { applyDraft, cliOptions, draftOf } from './draft';
  import { DELIVERY, ESSENTIAL } from './fields';
  import NameField from './NameField.svelte';
  import SettingFields from './SettingFields.svelte';

  let { queue, onclose }: { queue: string; onclose: () => void } = $props();

  let sub = $state('');
  let start = $state('earliest');
  let draft = $state(draftOf(DELIVERY, {}));
  const options = $derived({ from: start, ...cliOptions(DELIVERY, {}, draft, true) });
  const command = $derived(putSub({ queue, sub }, applyDraft(DELIVERY, { start }, draft), options));
</script>

<ActionDialog
  title={t('sub.add')}
  verb={t('common.create')}
  look="wide"
  {command}
  ondone={() => go(queueLink({ queue, sub }))}
  {onclose}
>
  <NameField bind:value={sub} />
  <Field
    label={t('sub.start')}
    options={[
      ['earliest', t('sub.earliest')],
      ['latest', t('sub.latest')],
    ]}
    bind:value={start}
  />
  <SettingFields fields={DELIVERY.slice(0, ESSENTIAL)} bind:draft />
  <details>
    <summary>{t('settings.more')}</summary>
    <SettingFields fields={DELIVERY.slice(ESSENTIAL)} bind:draft />
  </details>
</ActionDialog>
