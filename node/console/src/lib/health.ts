import type { Cluster } from '../api/types';

export function healthOf({ leader, members }: Cluster) {
  const silent = members.filter((member) => !member.report).map((member) => member.name);
  const voters = members.filter((member) => member.voter);
  /** How many more voters may fail before the majority is lost. */
  const spare = voters.filter((member) => member.report).length - (Math.floor(voters.length / 2) + 1);
  // A node goes on naming the last leader that it knew, even one that has died or lost its majority.
  const isLed = leader && !silent.includes(leader) && spare >= 0;
  const isDegraded = members.some((member) => member.report?.disk !== 'ok');
  return {
    level: !isLed ? 'down' : isDegraded ? 'degraded' : 'healthy',
    up: members.length - silent.length,
    silent,
    spare,
  } as const;
}
