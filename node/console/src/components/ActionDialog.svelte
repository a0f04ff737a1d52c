<script lang="ts">
  import type { Snippet } from 'svelte';
  import { send } from '../api/client';
  import type { Command } from '../api/commands/command';
  import { t } from '../i18n';
  import { notify } from '../state/feedback.svelte';
  import { refresh } from '../state/poll.svelte';
  import { Task } from '../state/task.svelte';
  import Dialog from './Dialog.svelte';
  import Equivalent from './Equivalent.svelte';
  import Problem from './Problem.svelte';

  interface Props {
    title: string;
    verb: string;
    command: Command;
    /** Replaces sending the command. It may return the text that reports success. */
    perform?: () => Promise<string | void>;
    danger?: boolean;
    disabled?: boolean;
    look?: 'narrow' | 'wide';
    ondone?: () => void;
    onclose: () => void;
    children: Snippet;
  }
  let { title, verb, command, perform, danger, disabled, look, ondone, onclose, children }: Props = $props();

  const task = new Task();

  function submit(event: SubmitEvent) {
    event.preventDefault();
    // Read now: the user may close the dialog while the request is under way.
    const [done, close] = [ondone, onclose];
    task.run(async () => {
      const report = perform ? await perform() : void (await send(command.call));
      notify(report || t('common.done'));
      if (isOpen) {
        close();
        done?.();
      }
      refresh();
    });
  }

  let isOpen = true;
  $effect(() => () => (isOpen = false));
</script>

<Dialog {title} {look} {onclose}>
  <form class="stack" onsubmit={submit}>
    {@render children()}
    <Equivalent {command} />
    <Problem error={task.error} />
    <div class="row buttons">
      <button type="button" data-initial onclick={onclose}>{t('common.cancel')}</button>
      <button class={['primary', { danger }]} disabled={disabled || task.busy}>{verb}</button>
    </div>
  </form>
</Dialog>

<style>
  .buttons {
    justify-content: end;
  }
</style>
