<script lang="ts">
  import * as reads from '../../api/reads';
  import Icon from '../../components/Icon.svelte';
  import Loaded from '../../components/Loaded.svelte';
  import Page from '../../components/Page.svelte';
  import Pager from '../../components/Pager.svelte';
  import { t } from '../../i18n';
  import { poll } from '../../state/poll.svelte';
  import { route } from '../../state/route.svelte';
  import CreateUser from './CreateUser.svelte';
  import UserCard from './UserCard.svelte';

  const list = poll(() => reads.users(route.params.after), 5000);
  const isFirst = $derived(list.data?.users.length === 0 && !route.params.after);
  let isCreating = $state(false);
</script>

<Page title={t('nav.users')}>
  {#snippet actions()}
    {#if list.data}<button class="primary" onclick={() => (isCreating = true)}>
        <Icon name="plus" />{t('users.create')}
      </button>{/if}
  {/snippet}
  <Loaded from={list}>
    {#snippet children({ users, more })}
      {#if isFirst}
        <p class="notice info">{t('users.none')}</p>
      {/if}
      {#each users as user (user.name)}<UserCard {user} />{/each}
      <Pager param="after" next={more && users.at(-1)?.name} />
    {/snippet}
  </Loaded>
</Page>

{#if isCreating}<CreateUser {isFirst} onclose={() => (isCreating = false)} />{/if}
