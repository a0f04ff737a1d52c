import { admin } from './admin';
import { common } from './common';
import { exchanges } from './exchanges';
import { joins } from './joins';
import { kafka } from './kafka';
import { load } from './load';
import { messages } from './messages';
import { partitions } from './partitions';
import { queues } from './queues';
import { schemas } from './schemas';
import { workflows } from './workflows';

export const en = {
  ...common,
  ...queues,
  ...exchanges,
  ...joins,
  ...kafka,
  ...load,
  ...messages,
  ...partitions,
  ...schemas,
  ...workflows,
  ...admin,
};
