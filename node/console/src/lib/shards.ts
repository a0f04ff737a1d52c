import type { Layout, Shard } from '../api/types';

/** False for a cluster with only shard 0 and its members. */
export const isSharded = ({ shards, nodes }: Layout) => shards.length > 1 || nodes.some((node) => node.data_node);

export const isMoving = ({ from, to }: Shard) => Boolean(from || to);

export function stateOf(shard: Shard) {
  if (!shard.active) return 'forming';
  if (shard.tolerance < 0) return 'noMajority';
  if (!shard.leader) return 'noLeader';
  return isMoving(shard) ? 'moving' : 'active';
}

/** The source of a move keeps its replica until the move ends. */
export const loadOf = ({ shards }: Layout, node: string) => ({
  replicas: shards.filter((it) => it.nodes.includes(node) || it.from === node).length,
  leaders: shards.filter((it) => it.leader === node).length,
});

/** The nodes that can take a replica of the shard. */
export const targetsOf = ({ nodes }: Layout, shard: Shard) =>
  nodes.filter((it) => it.reachable && !it.leaving && !shard.nodes.includes(it.name)).map((it) => it.name);

export const shardOf = (layout: Layout | undefined, namespace: string) =>
  layout?.shards.find((it) => it.namespaces.includes(namespace))?.id ?? 0;
