import { admin } from './admin';
import { common } from './common';
import { exchanges } from './exchanges';
import { messages } from './messages';
import { partitions } from './partitions';
import { queues } from './queues';

export const en = { ...common, ...queues, ...exchanges, ...messages, ...partitions, ...admin };
