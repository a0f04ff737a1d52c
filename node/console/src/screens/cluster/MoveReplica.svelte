<script lang="ts">
  import { untrack } from 'svelte';
  import { send } from '../../api/client';
  import { moveReplica } from '../../api/commands/admin';
  import type { Shard } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';

  interface Props {
    shard: Shard;
    targets: string[];
    onclose: () => void;
  }
  let { shard, targets, onclose }: Props = $props();

  let from = $state(untrack(() => shard.nodes.toSorted()[0] ?? ''));
  let to = $state(untrack(() => targets[0] ?? ''));
  const command = $derived(moveReplica(shard.id, from, to));
</script>

<ActionDialog
  title={t('move.title', { shard: shard.id })}
  verb={t('move.verb')}
  {command}
  perform={() => send(command.call).then(() => t('move.begun'))}
  {onclose}
>
  <div class="fields">
    <Field label={t('move.from')} options={shard.nodes.toSorted().map((it) => [it, it])} bind:value={from} />
    <Field label={t('move.to')} options={targets.map((it) => [it, it])} bind:value={to} />
  </div>
  <p class="notice info">{t('move.pins')}</p>
</ActionDialog>
