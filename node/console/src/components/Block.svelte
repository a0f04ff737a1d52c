<!-- A user's text of several lines, such as a stack trace. -->
<script lang="ts">
  import { visibleLines } from '../lib/visible';

  let { label, text }: { label: string; text: string } = $props();
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex (the keyboard must be able to scroll it) -->
<pre role="group" aria-label={label} tabindex="0">{visibleLines(text)}</pre>

<style>
  pre {
    max-height: 36vh;
    padding: 10px 12px;
    overflow: auto;
    border-radius: 7px;
    background: var(--sunken);
    font-size: 12px;
  }
</style>
