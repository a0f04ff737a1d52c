import { admin } from './admin';
import { common } from './common';
import { exchanges } from './exchanges';
import { kafka } from './kafka';
import { messages } from './messages';
import { partitions } from './partitions';
import { queues } from './queues';

export const en = { ...common, ...queues, ...exchanges, ...kafka, ...messages, ...partitions, ...admin };
