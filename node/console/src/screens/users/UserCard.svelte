<script lang="ts">
  import { changeGrant, deleteUser, revokeToken } from '../../api/commands/admin';
  import type { Grant, User } from '../../api/types';
  import Table from '../../components/Table.svelte';
  import Time from '../../components/Time.svelte';
  import { t } from '../../i18n';
  import { visible } from '../../lib/visible';
  import { ask } from '../../state/feedback.svelte';
  import AddGrant from './AddGrant.svelte';
  import CreateToken from './CreateToken.svelte';
  import SetPassword from './SetPassword.svelte';

  let { user }: { user: User } = $props();

  let Open = $state.raw<typeof AddGrant>();
  const name = $derived(user.name);

  const remove = () =>
    ask({
      title: t('common.deleteTitle', { name }),
      text: t('users.deleteText'),
      verb: t('common.delete'),
      command: deleteUser(name),
      danger: true,
    });

  const revoke = (grant: Grant) =>
    ask({
      title: t('grant.revokeTitle', { name }),
      text: visible(`${grant.permissions.join(', ')}: ${grant.namespace} / ${grant.pattern}`),
      verb: t('grant.revoke'),
      command: changeGrant(name, 'revoke', grant),
      danger: true,
    });

  const dropToken = (token: string) =>
    ask({
      title: t('token.revokeTitle', { token }),
      text: t('token.revokeText'),
      verb: t('grant.revoke'),
      command: revokeToken(name, token),
      danger: true,
    });
</script>

<section class="card padded stack" aria-label={visible(name)}>
  <div class="row spread">
    <h2>
      {visible(name)}
      {#if !user.has_password}<span class="badge neutral">{t('users.noPassword')}</span>{/if}
    </h2>
    <div class="row">
      <button class="small" onclick={() => (Open = AddGrant)}>{t('grant.add')}</button>
      <button class="small" onclick={() => (Open = CreateToken)}>{t('token.create')}</button>
      <button class="small" onclick={() => (Open = SetPassword)}>{t('users.setPassword')}</button>
      <button class="small danger" onclick={remove}>{t('common.delete')}</button>
    </div>
  </div>
  <div class="columns">
    <Table
      label={t('grant.all')}
      columns={[t('grant.all'), t('common.namespace'), t('grant.pattern'), '']}
      rows={user.grants}
      empty={t('grant.none')}
    >
      {#snippet cells(grant)}
        <td>{grant.permissions.join(', ')}</td>
        <td class="mono">{visible(grant.namespace)}</td>
        <td>
          <span class="muted">{t(`grant.${grant.resource ?? 'queue'}`)}</span> <code>{visible(grant.pattern)}</code>
        </td>
        <td class="actions"><button class="danger" onclick={() => revoke(grant)}>{t('grant.revoke')}</button></td>
      {/snippet}
    </Table>
    <Table
      label={t('token.all')}
      columns={[t('login.token'), t('common.expires'), '']}
      rows={user.tokens}
      empty={t('token.none')}
    >
      {#snippet cells(token)}
        <td>{visible(token.name)}</td>
        <td class="muted"><Time at={token.expires_at} /></td>
        <td class="actions">
          <button class="danger" onclick={() => dropToken(token.name)}>{t('grant.revoke')}</button>
        </td>
      {/snippet}
    </Table>
  </div>
</section>

{#if Open}<Open user={name} onclose={() => (Open = undefined)} />{/if}
