<script lang="ts" generics="T extends object">
  import type { Command } from '../../api/commands/command';
  import ActionDialog from '../../components/ActionDialog.svelte';
  import { t, word } from '../../i18n';
  import type { Options } from '../../lib/shell';
  import { UNLIMITED } from '../../lib/units';
  import { visible } from '../../lib/visible';
  import { applies, applyDraft, changed, cliOptions, draftOf, type Draft } from './draft';
  import type { Setting } from './fields';
  import SettingFields from './SettingFields.svelte';

  interface Props {
    title: string;
    fields: readonly Setting[];
    current: { settings: T; revision: number };
    commandFor: (settings: T, options: Options, revision: number) => Command;
  }
  let { title, fields, current, commandFor }: Props = $props();

  const shown = $derived(draftOf(fields, current.settings));

  // An edit is based on the revision at which it began, however often the page is refreshed meanwhile.
  let base = $state.raw<Props['current']>();
  let draft = $state<Draft>({});

  function edit() {
    base = current;
    draft = { ...shown };
  }

  function label(setting: Setting, text = ''): string {
    if (setting.kind === 'flag') return t(text ? 'common.yes' : 'common.no');
    if (setting.kind === 'retained' && text === UNLIMITED) return t('settings.unlimited');
    return typeof setting.kind === 'string' ? visible(text || setting.fallback || '–') : word('choice', text);
  }
</script>

<section class="card padded stack" aria-label={title}>
  <div class="row spread">
    <h2>{title}</h2>
    <button class="small" onclick={edit}>{t('common.edit')}</button>
  </div>
  <dl class="facts">
    {#each fields.filter((it) => applies(it, shown)) as it (it.name)}
      <dt>{t(`setting.${it.name}`)}</dt>
      <dd>{label(it, shown[it.name])}</dd>
    {/each}
  </dl>
</section>

{#if base}
  {const before = $derived(draftOf(fields, base.settings))}
  {const changes = $derived(changed(fields, before, draft))}
  <ActionDialog
    {title}
    verb={t('common.save')}
    look="wide"
    command={commandFor(
      applyDraft(fields, base.settings, draft),
      cliOptions(fields, base.settings, draft, false),
      base.revision,
    )}
    disabled={changes.length === 0}
    onclose={() => (base = undefined)}
  >
    <SettingFields fields={fields.filter((it) => !it.fixed)} bind:draft />
    {#if changes.length > 0}
      <ul class="notice info">
        {#each changes as it (it.name)}
          <li>
            {t(`setting.${it.name}`)}: {label(it, before[it.name])} → <strong>{label(it, draft[it.name])}</strong>
          </li>
        {/each}
      </ul>
    {/if}
    {#if changes.some((it) => it.option === 'retain') && !draft['retain.until_done']}
      <p class="notice warn">{t('settings.drops')}</p>
    {/if}
    {#if draft.burst && draft.burst === before.burst && draft.rate && changes.some((it) => it.option === 'rate')}
      <p class="notice warn">{t('limits.burstStays', { burst: draft.burst })}</p>
    {/if}
  </ActionDialog>
{/if}
