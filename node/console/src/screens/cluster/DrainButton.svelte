<script lang="ts">
  import { drain } from '../../api/commands/admin';
  import { t } from '../../i18n';
  import { ask } from '../../state/feedback.svelte';

  let { name, drained }: { name: string; drained: boolean } = $props();

  const verb = $derived(t(drained ? 'cluster.undrain' : 'cluster.drain'));

  const toggle = () =>
    ask({
      title: `${verb} ${name}`,
      text: t(drained ? 'cluster.undrainText' : 'cluster.drainText'),
      verb,
      command: drain(name, !drained),
    });
</script>

<button onclick={toggle}>{verb}</button>
