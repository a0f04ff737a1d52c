import { admin } from './admin';
import { common } from './common';
import { messages } from './messages';
import { queues } from './queues';

export const ru = { ...common, ...queues, ...messages, ...admin };
