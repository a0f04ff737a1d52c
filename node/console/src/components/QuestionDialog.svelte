<script lang="ts">
  import { t } from '../i18n';
  import { visible } from '../lib/visible';
  import type { Question } from '../state/feedback.svelte';
  import ActionDialog from './ActionDialog.svelte';
  import Field from './Field.svelte';

  let { question, onclose }: { question: Question; onclose: () => void } = $props();

  let typed = $state('');
</script>

<ActionDialog {...question} disabled={visible(typed) !== visible(question.typeName ?? '')} {onclose}>
  <p>{question.text}</p>
  {#if question.typeName}
    <Field label={t('common.typeName', { name: question.typeName })} bind:value={typed} />
  {/if}
</ActionDialog>
