<!-- An input, a result or a signal's value. A large one is cut until the user asks for all of it. -->
<script lang="ts">
  import { BODY_PAGE_BYTES } from '../../api/reads';
  import Block from '../../components/Block.svelte';
  import { t } from '../../i18n';
  import { valueText } from '../../lib/values';

  let props: { label: string; json?: string; base64?: string | null } = $props();

  // Derived, so that a poll does not lay out an unchanged value again.
  const { label, json, base64 } = $derived(props);
  const text = $derived(valueText(json, base64) ?? '');
  let showsAll = $state(false);
  const isCut = $derived(!showsAll && text.length > BODY_PAGE_BYTES);
</script>

<Block {label} text={isCut ? `${text.slice(0, BODY_PAGE_BYTES)}…` : text} />
{#if isCut}<button class="small" onclick={() => (showsAll = true)}>{t('run.showAll')}</button>{/if}
