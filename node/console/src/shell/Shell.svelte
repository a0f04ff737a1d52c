<script lang="ts">
  import { untrack } from 'svelte';
  import * as reads from '../api/reads';
  import Page from '../components/Page.svelte';
  import { t } from '../i18n';
  import ExchangeScreen from '../screens/exchanges/ExchangeScreen.svelte';
  import QueueScreen from '../screens/queue/QueueScreen.svelte';
  import Search from '../screens/search/Search.svelte';
  import RunScreen from '../screens/workflows/RunScreen.svelte';
  import WorkflowScreen from '../screens/workflows/WorkflowScreen.svelte';
  import { poll } from '../state/poll.svelte';
  import { link, route } from '../state/route.svelte';
  import { session } from '../state/session.svelte';
  import Connection from './Connection.svelte';
  import Feedback from './Feedback.svelte';
  import { SCREENS } from './screens';
  import Shortcuts from './Shortcuts.svelte';
  import Sidebar from './Sidebar.svelte';

  const identity = poll(reads.identity, 30_000);
  $effect(() => {
    if (identity.data) session.identity = identity.data;
  });

  const id = $derived(route.segments[0] || 'overview');
  const screen = $derived(SCREENS.find((it) => it.id === id));
  const name = $derived(route.segments[1]);
  const run = $derived(id === 'workflows' ? route.segments[2] : undefined);
  const place = $derived(JSON.stringify([route.namespace, id, name, run]));

  let main: HTMLElement;
  let showsHelp = $state(false);

  // As after a page load, the keyboard and screen readers continue at the top of a new screen.
  let previous = untrack(() => place);
  $effect(() => {
    if (place === previous) return;
    previous = place;
    if (!document.querySelector('dialog[open]')) main.focus({ preventScroll: true });
    scrollTo(0, 0);
  });
</script>

<div class="shell">
  <Sidebar current={id} onskip={() => main.focus()} onhelp={() => (showsHelp = true)} />
  <main bind:this={main} class="stack" tabindex="-1">
    <Connection />
    {#key place}
      {#if name && id === 'queues'}
        <QueueScreen {name} />
      {:else if name && id === 'exchanges'}
        <ExchangeScreen {name} />
      {:else if name && run}
        <RunScreen workflow={name} id={run} />
      {:else if name && id === 'workflows'}
        <WorkflowScreen workflow={name} />
      {:else if id === 'search'}
        <Search />
      {:else if screen}
        <screen.view />
      {:else}
        <Page title={t('nav.unknown')}><p><a href={link('')}>{t('nav.overview')}</a></p></Page>
      {/if}
      <Feedback />
    {/key}
  </main>
</div>
<Shortcuts bind:showsHelp />

<style>
  .shell {
    display: grid;
    grid-template-columns: 216px minmax(0, 1fr);
    min-height: 100dvh;
  }
  main {
    width: 100%;
    max-width: 1560px;
    margin: 0 auto;
    padding: 20px 28px 32px;
    outline: none;
  }
  @media (max-width: 820px) {
    .shell {
      display: block;
    }
    main {
      padding: 16px 12px 32px;
    }
  }
</style>
