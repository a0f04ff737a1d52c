import type { Grant, Permission } from '../api/types';

const covers = ({ resource, pattern }: Grant, queue: string): boolean =>
  (resource ?? 'queue') === 'queue' &&
  (pattern === queue || (pattern.endsWith('*') && queue.startsWith(pattern.slice(0, -1))));

/** The server's rule for queues, in `node/machine/src/command/user.rs`. */
export const permits = (grants: Grant[], namespace: string, permission: Permission, queue: string): boolean =>
  grants
    .filter((it) => it.namespace === '*' || it.namespace === namespace)
    .some((it) => it.permissions.includes('admin') || (it.permissions.includes(permission) && covers(it, queue)));
