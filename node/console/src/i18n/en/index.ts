import { admin } from './admin';
import { common } from './common';
import { messages } from './messages';
import { queues } from './queues';

export const en = { ...common, ...queues, ...messages, ...admin };
