import { path } from '../../lib/query';
import { duration } from '../../lib/units';
import { unlessDefault } from '../paths';
import type { Grant } from '../types';
import type { Command } from './command';

export const transferLeader = (to: string): Command => ({
  call: { method: 'POST', path: 'cluster/leader', json: { to } },
  cli: { name: 'cluster transfer-leader', operands: [to] },
});

export const drain = (member: string, drained: boolean): Command => ({
  call: { method: 'PATCH', path: path`cluster/members/${member}`, json: { drained } },
  cli: { name: drained ? 'cluster drain' : 'cluster undrain', operands: [member] },
});

export const removeNode = (node: string): Command => ({
  call: { method: 'DELETE', path: path`cluster/members/${node}` },
  cli: { name: 'cluster remove', operands: [node] },
});

export const moveReplica = (shard: number, from: string, to: string): Command => ({
  call: { method: 'POST', path: path`shards/${shard}/move`, json: { from, to } },
  cli: { name: 'shard move', operands: [shard], options: { from, to } },
});

export const unpinShard = (shard: number): Command => ({
  call: { method: 'DELETE', path: path`shards/${shard}/pin` },
  cli: { name: 'shard unpin', operands: [shard] },
});

export const setBalancing = (paused: boolean): Command => ({
  call: { method: 'PUT', path: 'cluster/balancing', json: { paused } },
  cli: { name: 'cluster rebalance', operands: [], options: { pause: paused, resume: !paused } },
});

export function createNamespace(name: string, inDataShard: boolean): Command {
  const placing = { partitions: inDataShard ? 1 : undefined };
  return {
    call: { method: 'PUT', path: path`namespaces/${name}`, params: placing, json: {} },
    cli: { name: 'namespace create', operands: [name], options: placing },
  };
}

const ADMINISTRATOR: Grant = { namespace: '*', pattern: '*', permissions: ['admin'] };
const PASSWORD_FILE = 'password.txt';

export const createUser = (user: string, password: string | undefined, admin: boolean): Command => ({
  call: { method: 'PUT', path: path`users/${user}`, json: { password, grants: admin ? [ADMINISTRATOR] : [] } },
  cli: { name: 'user create', operands: [user], options: { admin, 'new-password': password && PASSWORD_FILE } },
});

export const setPassword = (user: string, password: string): Command => ({
  call: { method: 'PATCH', path: path`users/${user}`, json: { password } },
  cli: { name: 'user password', operands: [user], options: { 'new-password': PASSWORD_FILE } },
});

export const deleteUser = (user: string): Command => ({
  call: { method: 'DELETE', path: path`users/${user}` },
  cli: { name: 'user delete', operands: [user] },
});

export const changeGrant = (user: string, change: 'grant' | 'revoke', grant: Grant): Command => ({
  call: { method: 'PATCH', path: path`users/${user}`, json: { [change]: [grant] } },
  cli: {
    name: change === 'grant' ? 'grant add' : 'grant remove',
    operands: [user, grant.permissions.join(','), grant.pattern],
    options: {
      namespace: unlessDefault(grant.namespace),
      subject: grant.resource === 'subject',
      key: grant.resource === 'key',
    },
  },
});

export const createToken = (user: string, name: string, ttl_ms?: number): Command => ({
  call: { method: 'POST', path: path`users/${user}/tokens`, json: { name, ttl_ms } },
  cli: { name: 'token create', operands: [user, name], options: { ttl: ttl_ms && duration.write(ttl_ms) } },
});

export const revokeToken = (user: string, name: string): Command => ({
  call: { method: 'DELETE', path: path`users/${user}/tokens/${name}` },
  cli: { name: 'token revoke', operands: [user, name] },
});
