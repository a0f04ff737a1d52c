<script lang="ts">
  import { asCurl } from '../../api/commands/command';
  import { exampleCall, fields, typeName, type Endpoint, type FieldRow, type OpenApi } from '../../api/openapi';
  import Code from '../../components/Code.svelte';
  import Table from '../../components/Table.svelte';
  import { t } from '../../i18n';
  import Prose from './Prose.svelte';

  let { api, endpoint }: { api: OpenApi; endpoint: Endpoint } = $props();

  const TONES: Record<string, string> = { GET: 'good', POST: 'info', DELETE: 'bad' };
  let open = $state(false);
</script>

{#snippet table(label: string, rows: FieldRow[])}
  {#if rows.length > 0}
    <Table {label} columns={[label, t('api.type'), t('api.description')]} {rows}>
      {#snippet cells(row)}
        <td>
          <code>{row.name}</code>
          {#if row.required}<span class="muted">{t('api.required')}</span>{/if}
        </td>
        <td class="wrap mono muted">{row.type}</td>
        <td class="wrap"><Prose text={row.description} /></td>
      {/snippet}
    </Table>
  {/if}
{/snippet}

<details data-row bind:open>
  <summary class="row" lang="en">
    <span class="badge {TONES[endpoint.method] ?? 'warn'}">{endpoint.method}</span>
    <code class="grow">{endpoint.path}</code>
    {endpoint.summary}
  </summary>
  {#if open}
    <div class="stack">
      {#if endpoint.description}<p><Prose text={endpoint.description} /></p>{/if}
      <Code label="curl" text={asCurl(exampleCall(api, endpoint))} />
      {@render table(
        t('api.parameter'),
        (endpoint.parameters ?? []).map((it) => ({ ...it, type: `${it.in}: ${typeName(api, it.schema)}` })),
      )}
      {#each Object.entries(endpoint.requestBody?.content ?? {}) as [type, { schema }] (type)}
        {@render table(`${t('api.request')}, ${type}`, fields(api, schema))}
      {/each}
      {#each Object.entries(endpoint.responses).filter( ([status]) => status.startsWith('2') ) as [status, response] (status)}
        <p><span class="badge good">{status}</span> <Prose text={response.description} /></p>
        {@render table(t('api.response'), fields(api, response.content?.['application/json']?.schema))}
      {/each}
    </div>
  {/if}
</details>

<style>
  details:not(:first-child) {
    border-top: 1px solid var(--line);
  }
  summary {
    padding: 8px 14px;
    font-weight: 400;
  }
  .badge {
    min-width: 62px;
    text-align: center;
  }
  code.grow {
    color: var(--text);
    overflow-wrap: anywhere;
  }
  .stack {
    padding: 0 14px 14px;
  }
</style>
