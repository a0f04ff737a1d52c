<script lang="ts">
  import { changeGrant } from '../../api/commands/admin';
  import type { Permission, Schemas } from '../../api/types';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import Check from '../../components/Check.svelte';
  import Field from '../../components/Field.svelte';
  import { t } from '../../i18n';
  import { route } from '../../state/route.svelte';

  let { user, onclose }: { user: string; onclose: () => void } = $props();

  const OFFERED: Record<Schemas['Resource'], Permission[]> = {
    queue: ['publish', 'consume', 'peek', 'redrive', 'manage', 'admin'],
    subject: ['publish', 'consume'],
    key: ['publish', 'peek'],
  };

  let namespace = $state(route.namespace);
  let resource = $state<Schemas['Resource']>('queue');
  let pattern = $state('*');
  const chosen = $state<Partial<Record<Permission, boolean>>>({});
  const permissions = $derived(OFFERED[resource].filter((it) => chosen[it]));
</script>

<ActionDialog
  title={t('grant.title', { user })}
  verb={t('grant.verb')}
  command={changeGrant(user, 'grant', { namespace, resource, pattern, permissions })}
  disabled={permissions.length === 0}
  {onclose}
>
  <div class="fields">
    <Field label={t('common.namespace')} required bind:value={namespace} />
    <Field
      label={t('grant.resource')}
      options={(['queue', 'subject', 'key'] as const).map((it) => [it, t(`grant.${it}`)])}
      bind:value={resource}
    />
  </div>
  <Field label={t('grant.pattern')} hint={t('grant.patternHint')} required bind:value={pattern} />
  <fieldset class="row" aria-label={t('grant.all')}>
    {#each OFFERED[resource] as it (it)}<Check
        label={it}
        bind:checked={() => chosen[it] ?? false, (on) => (chosen[it] = on)}
      />{/each}
  </fieldset>
</ActionDialog>
