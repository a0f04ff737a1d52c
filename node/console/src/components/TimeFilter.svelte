<script lang="ts">
  import { localInput } from '../lib/time';
  import { route, setParams } from '../state/route.svelte';

  /** Like `Filter`. The URL holds UTC, so that a link means the same in every time zone. */
  let { param, label, cursor }: { param: string; label: string; cursor: string } = $props();

  // A year passes through 0002, 0020 and 0202 while it is typed.
  function apply(local: string) {
    const time = Date.parse(local);
    if (local && !(time > 0)) return;
    setParams({ [param]: local ? new Date(time).toISOString() : undefined, [cursor]: undefined });
  }
</script>

<label class="muted">
  {label}
  <input
    type="datetime-local"
    max="9999-12-31T23:59"
    value={localInput(new Date(route.params[param] ?? ''))}
    onchange={(event) => apply(event.currentTarget.value)}
  />
</label>

<style>
  label {
    display: flex;
    gap: 8px;
    align-items: center;
    font-size: 13px;
    white-space: nowrap;
  }
  input {
    color: var(--text);
  }
</style>
