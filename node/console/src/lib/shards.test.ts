import { expect, test } from 'vitest';
import type { Cluster, Layout, Member, Shard } from '../api/types';
import { healthOf } from './health';
import { isSharded, loadOf, shardOf, stateOf, targetsOf } from './shards';

const NAMES = ['n1', 'n2', 'n3', 'd4', 'd5'];

const shard = (id: number, changes: Partial<Shard> = {}): Shard => ({
  id,
  active: true,
  nodes: ['n1', 'n2', 'n3'],
  leader: 'n1',
  namespaces: [],
  lag_entries: 0,
  state_bytes: 0,
  tolerance: 1,
  pinned: false,
  ...changes,
});

const layoutOf = (...shards: Shard[]): Layout => ({
  nodes: NAMES.map((name) => ({ name, data_node: name.startsWith('d'), leaving: name === 'd5', reachable: true })),
  shards: [shard(0), ...shards],
  paused: false,
  planned: [],
});

function health(shards: Shard[], silent: string[] = []) {
  const member = (name: string) =>
    ({ name, voter: name.startsWith('n'), report: silent.includes(name) ? undefined : { disk: 'ok' } }) as Member;
  return healthOf({ leader: 'n1', members: NAMES.map(member), layout: layoutOf(...shards) } as Cluster);
}

test('a data shard or a data node makes a cluster sharded', () => {
  const nodes = layoutOf().nodes.slice(0, 3);
  const layouts = [{ ...layoutOf(), nodes }, layoutOf(), { ...layoutOf(shard(1)), nodes }];
  expect(layouts.map(isSharded)).toEqual([false, true, true]);
});

test('a shard shows its worst condition', () => {
  const changes = [{ active: false, tolerance: -1 }, { tolerance: -1 }, { leader: undefined, to: 'd4' }, { to: 'd4' }];
  expect(changes.map((it) => stateOf(shard(1, it)))).toEqual(['forming', 'noMajority', 'noLeader', 'moving']);
});

test('both ends of a move hold a replica', () => {
  const layout = layoutOf(shard(1, { nodes: ['n1', 'n2', 'd4'], from: 'n3', to: 'd4', leader: 'n3' }));
  expect(loadOf(layout, 'n3')).toEqual({ replicas: 2, leaders: 1 });
  expect(loadOf(layout, 'd4')).toEqual({ replicas: 1, leaders: 0 });
});

test('a replica cannot go to a node that has one or is leaving', () => {
  expect(targetsOf(layoutOf(), shard(1))).toEqual(['d4']);
});

test('a namespace that no data shard lists is in shard 0', () => {
  const layout = layoutOf(shard(3, { namespaces: ['shop'] }));
  expect([shardOf(layout, 'shop'), shardOf(layout, 'default'), shardOf(undefined, 'shop')]).toEqual([3, 0, 0]);
});

test('the weakest shard decides the health', () => {
  expect(health([shard(1)])).toMatchObject({ level: 'healthy', spare: 1, stopped: [] });
  expect(health([shard(1), shard(2, { tolerance: 0 })], ['d4'])).toMatchObject({ level: 'degraded', spare: 0 });
  expect(health([shard(1, { tolerance: -1 })], ['d4', 'd5'])).toMatchObject({ level: 'down', stopped: [1] });
  expect(health([shard(1), shard(2, { leader: undefined })], ['n1'])).toMatchObject({ stopped: [0, 2] });
});

test('data nodes do not vote in shard 0', () => {
  expect(health([], ['d4', 'd5'])).toMatchObject({ level: 'degraded', spare: 1 });
  expect(health([], ['n2', 'n3'])).toMatchObject({ level: 'down', spare: -1 });
});

test('a shard that forms is an outage only if it has namespaces', () => {
  const forming = { active: false, tolerance: -1 };
  expect(health([shard(1, forming)])).toMatchObject({ level: 'healthy', spare: 1 });
  expect(health([shard(1, { ...forming, namespaces: ['shop'] })])).toMatchObject({ stopped: [1] });
});
