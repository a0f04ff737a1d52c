import { path } from '../../lib/query';
import { scoped } from '../paths';
import type { Command } from './command';

export interface EventName {
  name: string;
  /** Where its waiter is. Only older clients leave one outside partition 0. */
  partition?: number | null;
}

export const signal = ({ name, partition }: EventName, jsonText: string): Command => ({
  call: { method: 'POST', ...scoped(path`events/${name}`, { partition: partition || undefined }), jsonText },
  cli: { name: 'signal', operands: [name, jsonText] },
});
