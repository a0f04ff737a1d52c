import type { Content } from '../../api/types';
import { t } from '../../i18n';
import { relative } from '../../i18n/format';
import { stateAt, type Children, type Join } from '../../lib/joins';
import { timeoutOf, type Wait } from '../../lib/waits';
import { cluster } from '../../state/cluster.svelte';

/** Such as "2 of 3 done, child 1 missing". */
export function childrenWords({ done, of, missing }: Children): string {
  const count = t('join.done', { done, of });
  if (done >= of) return count;
  const list = missing.join(', ') + (missing.length < of - done ? ', …' : '');
  return `${count}, ${t(of - done === 1 ? 'join.missingOne' : 'join.missingMany', { list })}`;
}

export const timeoutWords = (until: string | null | undefined): string =>
  // An abbreviated unit brings its own full stop.
  until ? t('join.until', { when: relative(until, cluster.now).replace(/\.$/, '') }) : t('join.noTimeout');

/** What a record says, apart from its state. */
export function joinWords(join: Join): string {
  const { children, queue, until, value } = join;
  const state = stateAt(join, cluster.now);
  const parts = [];
  if (children) parts.push(`${childrenWords(children)}.`);
  else if (state !== 'open' && state !== 'complete') parts.push(t(`join.${state}.text`, { queue, value }));
  if (state === 'open' && queue) parts.push(t('join.queue', { queue }));
  if (state === 'open' || (state === 'waiting' && until)) parts.push(timeoutWords(until));
  return parts.join(' ');
}

/** What a message has to do with an event or a fan-in, if anything. */
export function originWords(wait: Wait | undefined, content: Content | undefined): string | undefined {
  if (wait) return t(`wait.${wait.phase}`, { name: wait.name });
  const timeout = timeoutOf(content);
  if (timeout === undefined) return undefined;
  if (typeof timeout === 'string') return t('wait.otherTimeout', { reason: timeout });
  return t('wait.fanInTimeout', { children: childrenWords(timeout) });
}
