<script lang="ts">
  import { bodyOf } from '../api/client';
  import { asCli, asCurl, type Command } from '../api/commands/command';
  import { t } from '../i18n';
  import Code from './Code.svelte';

  let { command }: { command: Command } = $props();

  const LENGTH_MAX = 20_000;
  const isLong = $derived((bodyOf(command.call) ?? '').length > LENGTH_MAX);
</script>

<div class="equivalent">
  <p class="muted">{t('common.equivalent')}</p>
  {#if isLong}
    <p>{t('common.tooLong')}</p>
  {:else}
    {const cli = $derived(asCli(command))}
    {#if cli}<Code label="CLI" text={cli} />{/if}
    <Code label="curl" text={asCurl(command.call)} />
    {#if !cli}<p class="muted">{t('common.noCli')}</p>{/if}
  {/if}
</div>

<style>
  .equivalent {
    display: grid;
    gap: 6px;
    align-content: start;
    font-size: 12px;
  }
</style>
