<script lang="ts">
  let { label, checked = $bindable() }: { label: string; checked: boolean | undefined } = $props();
</script>

<label><input type="checkbox" bind:checked />{label}</label>

<style>
  label {
    display: flex;
    gap: 8px;
    align-items: center;
    min-height: 28px;
  }
</style>
