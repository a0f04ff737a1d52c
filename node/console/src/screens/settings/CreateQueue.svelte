<script lang="ts">
  import { putQueue } from '../../api/commands/queues';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { isQueueName } from '../../lib/names';
  import { cluster } from '../../state/cluster.svelte';
  import { queueLink } from '../../state/links';
  import { go } from '../../state/route.svelte';
  import { applyDraft, cliOptions, draftOf } from './draft';
  import { DELIVERY, ESSENTIAL, STORAGE } from './fields';
  import SettingFields from './SettingFields.svelte';

  let { onclose }: { onclose: () => void } = $props();

  const FIELDS = [...DELIVERY, ...STORAGE];
  const DEFAULTS = { retain: { until_done: true } };

  let name = $state('');
  let draft = $state(draftOf(FIELDS, DEFAULTS));
  let partitions = $state('');
  let shards = $state('');
  const spread = $derived(
    Number(partitions) > 1 && { partitions: Number(partitions), shards: Number(shards) || undefined },
  );
  const command = $derived(
    putQueue(
      name,
      { ...applyDraft(FIELDS, DEFAULTS, draft), ...spread },
      { ...cliOptions(FIELDS, DEFAULTS, draft, true), ...spread },
    ),
  );

  const checkName = (input: HTMLInputElement) =>
    input.setCustomValidity(isQueueName(name) ? '' : t('settings.queueNameHint'));
</script>

<ActionDialog
  title={t('queues.create')}
  verb={t('common.create')}
  look="wide"
  {command}
  ondone={() => go(queueLink({ queue: name }))}
  {onclose}
>
  <Field label={t('common.name')} hint={t('settings.queueNameHint')} required bind:value={name} {@attach checkName} />
  <SettingFields fields={FIELDS.slice(0, ESSENTIAL)} bind:draft />
  <div class="fields">
    <Field label={t('partition.title')} hint={t('partition.countHint')} pattern="[1-9]\d*" bind:value={partitions} />
    {#if spread}
      <Field label={t('partition.shards')} hint={t('partition.shardsHint')} pattern="[1-9]\d*" bind:value={shards} />
    {/if}
  </div>
  {#if spread && spread.shards !== 1 && !cluster.status?.layout}<p class="notice warn">
      {t('namespace.firstWarning')}
    </p>{/if}
  <details>
    <summary>{t('settings.more')}</summary>
    <SettingFields fields={FIELDS.slice(ESSENTIAL)} bind:draft />
  </details>
</ActionDialog>
