<script lang="ts">
  import { unlessDefault } from '../api/paths';
  import * as reads from '../api/reads';
  import Field from '../components/Field.svelte';
  import Icon from '../components/Icon.svelte';
  import Problem from '../components/Problem.svelte';
  import { t } from '../i18n';
  import { visible } from '../lib/visible';
  import { poll } from '../state/poll.svelte';
  import { go, link, route } from '../state/route.svelte';
  import { logOut, session } from '../state/session.svelte';
  import { Task } from '../state/task.svelte';
  import Brand from './Brand.svelte';
  import Preferences from './Preferences.svelte';
  import { SCREENS } from './screens';
  import SearchBox from './SearchBox.svelte';

  let { current, onskip, onhelp }: { current: string; onskip: () => void; onhelp: () => void } = $props();

  let isOpen = $state(false);
  const leaving = new Task();
  const user = $derived(session.identity?.user);
  const listed = poll(reads.namespaces, 30_000);

  // A user who may not list namespaces still knows those of its grants.
  const namespaces = $derived.by(() => {
    const granted = user?.grants.map((it) => it.namespace).filter((it) => it !== '*') ?? [];
    return [...new Set([route.namespace, ...granted, ...(listed.data?.namespaces.map((it) => it.name) ?? [])])].sort();
  });
</script>

<svelte:window onhashchange={() => (isOpen = false)} />

<header>
  <button class="skip" onclick={onskip}>{t('nav.skip')}</button>
  <div class="top row spread">
    <Brand />
    <button class="quiet toggle" aria-label={t('nav.menu')} aria-expanded={isOpen} onclick={() => (isOpen = !isOpen)}>
      <Icon name="menu" size={20} />
    </button>
  </div>
  <SearchBox />
  <div class={['panel', { open: isOpen }]}>
    <Field
      label={t('common.namespace')}
      options={namespaces.map((name) => [name, visible(name)])}
      bind:value={() => route.namespace, (name) => go(link(current, { namespace: unlessDefault(name ?? 'default') }))}
    />
    <nav aria-label={t('nav.main')}>
      {#each SCREENS as { id } (id)}
        <a href={link(id)} class={{ apart: id === 'cluster' }} aria-current={id === current ? 'page' : undefined}>
          <Icon name={id} />{t(`nav.${id}`)}
        </a>
      {/each}
    </nav>
    {#if user}
      <div class="row spread">
        <span class="strong">{visible(user.name)}</span>
        <button class="small" onclick={() => leaving.run(logOut)}>{t('login.out')}</button>
      </div>
      <Problem error={leaving.error} />
    {/if}
    <button class="quiet small" onclick={onhelp}>{t('keys.title')} <kbd>?</kbd></button>
    <Preferences />
  </div>
</header>

<style>
  header {
    position: sticky;
    top: 0;
    display: flex;
    flex-direction: column;
    gap: 16px;
    height: 100dvh;
    padding: 20px 12px 14px;
    overflow-y: auto;
    border-right: 1px solid var(--line);
    background: var(--surface);
  }
  .top {
    padding-left: 6px;
  }
  .panel {
    display: flex;
    flex: 1;
    flex-direction: column;
    gap: 10px;
  }
  nav {
    flex: 1;
    margin-top: 4px;
  }
  a {
    display: flex;
    gap: 10px;
    align-items: center;
    padding: 7px 10px;
    border-radius: 7px;
    color: var(--muted);
    font-weight: 500;
  }
  a:hover {
    background: var(--sunken);
    text-decoration: none;
  }
  a[aria-current] {
    background: var(--accent-soft);
    color: var(--accent);
  }
  .apart {
    margin-top: 16px;
  }
  .toggle {
    display: none;
  }
  .skip {
    position: absolute;
  }
  .skip:not(:focus) {
    top: -100px;
  }
  @media (max-width: 820px) {
    header {
      position: relative;
      gap: 8px;
      height: auto;
      padding: 8px;
      border-right: 0;
      border-bottom: 1px solid var(--line);
    }
    .toggle {
      display: flex;
    }
    .panel:not(.open) {
      display: none;
    }
  }
</style>
