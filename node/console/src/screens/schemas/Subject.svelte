<script lang="ts">
  import * as registry from '../../api/registry';
  import Loaded from '../../components/Loaded.svelte';
  import Problem from '../../components/Problem.svelte';
  import Tabs from '../../components/Tabs.svelte';
  import { t } from '../../i18n';
  import { diffLines } from '../../lib/diff';
  import { prettyJson } from '../../lib/json';
  import { visibleLines } from '../../lib/visible';
  import { poll } from '../../state/poll.svelte';
  import { linkHere, route } from '../../state/route.svelte';

  let { name }: { name: string } = $props();

  const MARKS = { same: ' ', removed: '-', added: '+' };

  const versions = poll(() => registry.versions(name), 10_000);
  const numbers = $derived(versions.data ?? []);
  const number = $derived(numbers.find((it) => String(it) === route.params.version) ?? numbers.at(-1));
  const earlier = $derived(numbers.findLast((it) => it < (number ?? 0)));
  const shown = poll(() => (number ? registry.version(name, number) : undefined), 0);
  const before = poll(() => (earlier ? registry.version(name, earlier) : undefined), 0);

  /** The list of subjects is below, and may be long. */
  function reveal(section: HTMLElement): void {
    if (name) section.scrollIntoView({ block: 'nearest' });
  }

  function linesOf({ schema, references = [] }: registry.SchemaVersion): string[] {
    const tokens = prettyJson(schema);
    const text = tokens ? tokens.map((token) => token.text).join('') : schema;
    return [...references.map((it) => `${it.name} = ${it.subject}@${it.version}`), ...text.split('\n')];
  }
</script>

<section class="card padded stack" {@attach reveal}>
  <h2>{visibleLines(name)}</h2>
  <Problem error={versions.error ?? before.error} />
  {#if number}
    <Tabs
      label={t('schemas.versions')}
      current={String(number)}
      tabs={numbers.map(String).map((id) => ({ id, label: id, href: linkHere({ version: id }) }))}
    />
    <Loaded from={shown}>
      {#snippet children(version)}
        <p class="muted">
          {t('schemas.about', { format: version.schemaType ?? 'AVRO', id: String(version.id) })}
          {#if before.data}{t('schemas.changes', { version: String(before.data.version) })}{/if}
        </p>
        <!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard must be able to scroll it) -->
        <div class="text" role="group" aria-label={t('schemas.text')} tabindex="0">
          {#each diffLines(linesOf(before.data ?? version), linesOf(version)) as line, index (index)}
            <pre class={line.kind}>{MARKS[line.kind]} {visibleLines(line.text)}</pre>
          {/each}
        </div>
      {/snippet}
    </Loaded>
  {/if}
</section>

<style>
  .text {
    max-height: 60vh;
    padding: 12px;
    overflow: auto;
    border-radius: var(--radius);
    background: var(--sunken);
  }
  pre {
    margin: 0;
  }
  .added {
    color: var(--good);
  }
  .removed {
    color: var(--bad);
  }
</style>
