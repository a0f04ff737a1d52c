<script lang="ts">
  import Check from '../../components/Check.svelte';
  import Field from '../../components/Field.svelte';
  import { t, word } from '../../i18n';
  import { applies, unitOf, type Draft } from './draft';
  import type { Setting } from './fields';

  let { fields, draft = $bindable() }: { fields: readonly Setting[]; draft: Draft } = $props();

  function hint({ kind }: Setting): string | undefined {
    if (kind === 'duration') return t('common.durationHint');
    if (kind === 'size') return t('settings.sizeHint');
    if (kind === 'list') return t('settings.routesHint');
  }
</script>

<div class="fields">
  {#each fields.filter((it) => it.kind !== 'flag' && applies(it, draft)) as it (it.name)}
    <Field
      label={t(`setting.${it.name}`)}
      hint={hint(it)}
      placeholder={it.fallback}
      pattern={unitOf(it)?.pattern}
      options={typeof it.kind === 'string' ? undefined : it.kind.map((choice) => [choice, word('choice', choice)])}
      bind:value={() => draft[it.name], (text) => (draft[it.name] = text ?? '')}
    />
  {/each}
</div>
{#each fields.filter((it) => it.kind === 'flag') as { name } (name)}
  <Check
    label={t(`setting.${name}`)}
    bind:checked={() => Boolean(draft[name]), (on) => (draft[name] = on ? 'true' : '')}
  />
{/each}
