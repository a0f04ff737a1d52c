import { path } from '../../lib/query';
import { scoped } from '../paths';
import type { NewSchedule } from '../types';
import type { Command } from './command';
import { headerPairs } from './messages';

export function putSchedule(name: string, json: NewSchedule): Command {
  const call = { method: 'PUT', ...scoped(path`schedules/${name}`), json };
  const { body, key, headers, ...others } = json.message;
  if (Object.values(others).some(Boolean)) return { call };
  const options = {
    cron: json.cron,
    tz: json.time_zone,
    'skip-missed': json.skip_missed,
    key: key ?? undefined,
    header: headerPairs(headers).map((pair) => pair.join('=')),
  };
  return { call, cli: { name: 'schedule create', operands: [name, json.queue, body ?? ''], options } };
}

export const switchSchedule = (name: string, action: 'pause' | 'resume'): Command => ({
  call: { method: 'POST', ...scoped(path`schedules/${name}/${action}`) },
});

export const deleteSchedule = (name: string): Command => ({
  call: { method: 'DELETE', ...scoped(path`schedules/${name}`) },
  cli: { name: 'schedule delete', operands: [name] },
});
