<script lang="ts">
  import type { HTMLInputAttributes } from 'svelte/elements';

  interface Props extends Omit<HTMLInputAttributes, 'value'> {
    label: string;
    value: string | undefined;
    hint?: string;
    /** Makes it a choice between values, each with its label. */
    options?: [string, string][];
    /** Makes it a text area. */
    rows?: number;
  }
  let { label, value = $bindable(), hint, options, rows, ...rest }: Props = $props();

  const id = $props.id();
  const shared = $derived({ id, 'aria-describedby': hint && `${id}-hint` });
</script>

<div>
  <label for={id}>{label}</label>
  {#if options}
    <select {...shared} bind:value>
      {#each options as [option, text] (option)}<option value={option}>{text}</option>{/each}
    </select>
  {:else if rows}
    <textarea {...shared} {rows} placeholder={rest.placeholder} spellcheck="false" bind:value></textarea>
  {:else}
    <input {...shared} autocomplete="off" autocapitalize="off" spellcheck="false" {...rest} bind:value />
  {/if}
  {#if hint}<small id="{id}-hint" class="muted">{hint}</small>{/if}
</div>

<style>
  div {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 4px;
  }
  label {
    font-size: 13px;
    font-weight: 550;
    /* It may hold a name to copy, with all of its spaces. */
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
  small {
    font-size: 12px;
  }
</style>
