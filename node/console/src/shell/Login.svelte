<script lang="ts">
  import Field from '../components/Field.svelte';
  import Problem from '../components/Problem.svelte';
  import { t } from '../i18n';
  import { logIn } from '../state/session.svelte';
  import { Task } from '../state/task.svelte';
  import Brand from './Brand.svelte';
  import Preferences from './Preferences.svelte';

  let usesToken = $state(false);
  let user = $state('');
  let secret = $state('');
  const task = new Task();

  function submit(event: SubmitEvent) {
    event.preventDefault();
    task.run(() => logIn(usesToken ? { token: secret.trim() } : { user, password: secret }));
  }

  function switchMethod() {
    usesToken = !usesToken;
    secret = '';
  }
</script>

<svelte:head><title>{t('login.in')} · Quorate</title></svelte:head>

<main class="stack">
  <Brand />
  <form class="card stack" onsubmit={submit}>
    <h1>{t('login.title')}</h1>
    {#if usesToken}
      <Field label={t('login.token')} type="password" pattern="[ -~]+" required bind:value={secret} />
    {:else}
      <Field label={t('common.user')} autocomplete="username" required bind:value={user} />
      <Field
        label={t('common.password')}
        type="password"
        autocomplete="current-password"
        required
        bind:value={secret}
      />
    {/if}
    <Problem error={task.error} />
    <button class="primary" disabled={task.busy}>{t('login.in')}</button>
    <button type="button" class="quiet" onclick={switchMethod}>
      {t(usesToken ? 'login.usePassword' : 'login.useToken')}
    </button>
  </form>
  <Preferences />
</main>

<style>
  main {
    max-width: 400px;
    margin: 0 auto;
    padding: 14vh 12px 24px;
  }
  form {
    padding: 24px;
  }
</style>
