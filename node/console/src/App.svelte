<script lang="ts">
  import Login from './shell/Login.svelte';
  import Shell from './shell/Shell.svelte';
  import { preferences } from './state/preferences.svelte';
  import { session } from './state/session.svelte';

  $effect(() => {
    document.documentElement.lang = preferences.language;
    document.documentElement.dataset.theme = preferences.isDark ? 'dark' : 'light';
  });
</script>

{#if session.needsLogin}<Login />{:else}<Shell />{/if}
