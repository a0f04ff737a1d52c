import type { Component } from 'svelte';
import type { IconName } from '../components/Icon.svelte';
import ApiReference from '../screens/api/ApiReference.svelte';
import Audit from '../screens/Audit.svelte';
import Cluster from '../screens/cluster/Cluster.svelte';
import Connections from '../screens/Connections.svelte';
import Consumers from '../screens/consumers/Consumers.svelte';
import Exchanges from '../screens/exchanges/Exchanges.svelte';
import KafkaGroups from '../screens/kafka/KafkaGroups.svelte';
import Kv from '../screens/kv/Kv.svelte';
import Namespaces from '../screens/namespaces/Namespaces.svelte';
import Overview from '../screens/overview/Overview.svelte';
import Publish from '../screens/publish/Publish.svelte';
import Queues from '../screens/queues/Queues.svelte';
import Schedules from '../screens/schedules/Schedules.svelte';
import Schemas from '../screens/schemas/Schemas.svelte';
import Users from '../screens/users/Users.svelte';
import Workflows from '../screens/workflows/Workflows.svelte';

/** `id` is the path, the icon and the title's key. `letter` follows `g` as the shortcut. */
export const SCREENS = [
  { id: 'overview', letter: 'o', view: Overview },
  { id: 'queues', letter: 'q', view: Queues },
  { id: 'workflows', letter: 'w', view: Workflows },
  { id: 'exchanges', letter: 'e', view: Exchanges },
  { id: 'publish', letter: 'p', view: Publish },
  { id: 'schedules', letter: 's', view: Schedules },
  { id: 'schemas', letter: 'h', view: Schemas },
  { id: 'consumers', letter: 'n', view: Consumers },
  { id: 'connections', letter: 't', view: Connections },
  { id: 'kafka-groups', letter: 'f', view: KafkaGroups },
  { id: 'kv', letter: 'v', view: Kv },
  { id: 'cluster', letter: 'c', view: Cluster },
  { id: 'namespaces', letter: 'm', view: Namespaces },
  { id: 'users', letter: 'u', view: Users },
  { id: 'audit', letter: 'l', view: Audit },
  { id: 'api', letter: 'a', view: ApiReference },
] as const satisfies { id: IconName; letter: string; view: Component }[];
