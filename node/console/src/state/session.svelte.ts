import { onUnauthorized, send } from '../api/client';
import type { Identity, Permission } from '../api/types';
import { toBase64, utf8 } from '../lib/bytes';
import { permits } from '../lib/grants';
import { route } from './route.svelte';

export const session = $state<{ needsLogin: boolean; identity?: Identity }>({ needsLogin: false });

onUnauthorized(() => {
  session.needsLogin = true;
  session.identity = undefined;
});

/** Whether the user may administer the cluster. Without users, everyone may. */
export function isAdmin(): boolean {
  if (!session.identity) return false;
  const { user } = session.identity;
  return !user || user.grants.some((it) => it.namespace === '*' && it.permissions.includes('admin'));
}

/** Whether the user has a permission on a queue of the selected namespace. */
export function may(permission: Permission, queue: string): boolean {
  if (!session.identity) return false;
  const { user } = session.identity;
  return !user || permits(user.grants, route.namespace, permission, queue);
}

export type Credentials = { user: string; password: string } | { token: string };

/** Exchanges the credentials for an HttpOnly cookie; the page keeps no secret. */
export async function logIn(given: Credentials) {
  const authorization =
    'token' in given ? `Bearer ${given.token}` : `Basic ${toBase64(utf8(`${given.user}:${given.password}`))}`;
  await send({ method: 'POST', path: 'session', headers: { Authorization: authorization } });
  session.identity = await send<Identity>({ path: 'session' });
  session.needsLogin = false;
}

export async function logOut() {
  await send({ method: 'DELETE', path: 'session' });
  session.needsLogin = true;
  session.identity = undefined;
}
