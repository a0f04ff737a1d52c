import type { Cluster } from '../api/types';
import { stateOf } from './shards';

/** The health of the weakest shard. */
export function healthOf({ leader, members, layout }: Cluster) {
  const silent = members.filter((member) => !member.report).map((member) => member.name);
  const voters = members.filter((member) => member.voter);
  const firstSpare = voters.filter((member) => member.report).length - (Math.floor(voters.length / 2) + 1);
  // A node goes on naming the last leader that it knew, even one that has died or lost its majority.
  const isLed = leader && !silent.includes(leader) && firstSpare >= 0;
  // A new shard has no namespaces while it forms; one that is founded again has.
  const others = layout?.shards.filter((it) => it.id > 0 && (it.active || it.namespaces.length > 0)) ?? [];
  const stopped = others.filter((it) => !['active', 'moving'].includes(stateOf(it))).map((it) => it.id);
  if (!isLed) stopped.unshift(0);
  const isDegraded = members.some((member) => member.report?.disk !== 'ok');
  return {
    level: stopped.length > 0 ? 'down' : isDegraded ? 'degraded' : 'healthy',
    up: members.length - silent.length,
    silent,
    /** How many more voters may fail before a majority is lost. */
    spare: Math.min(firstSpare, ...others.map((it) => it.tolerance)),
    /** The shards that serve no requests. */
    stopped,
  } as const;
}
