<script lang="ts">
  import QuestionDialog from '../components/QuestionDialog.svelte';
  import SignalDialog from '../components/SignalDialog.svelte';
  import UnparkDialog from '../components/UnparkDialog.svelte';
  import { feedback } from '../state/feedback.svelte';

  function close() {
    feedback.question = undefined;
    feedback.unparking = undefined;
    feedback.signalling = undefined;
  }

  // A question must not outlive the screen and the namespace that it was asked in.
  $effect(() => close);
</script>

{#if feedback.question}<QuestionDialog question={feedback.question} onclose={close} />{/if}
{#if feedback.unparking}<UnparkDialog {...feedback.unparking} onclose={close} />{/if}
{#if feedback.signalling}<SignalDialog event={feedback.signalling} onclose={close} />{/if}

<div role="status">
  {#if feedback.notice}<p>{feedback.notice}</p>{/if}
</div>

<style>
  div {
    position: fixed;
    right: 16px;
    bottom: 16px;
    z-index: 2;
    max-width: calc(100vw - 32px);
    pointer-events: none;
  }
  p {
    padding: 10px 16px;
    border-radius: var(--radius);
    background: var(--text);
    color: var(--surface);
    box-shadow: var(--shadow);
  }
</style>
