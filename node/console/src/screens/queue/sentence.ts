import type { Obstacle } from '../../api/types';
import { t } from '../../i18n';
import { relative } from '../../i18n/format';
import { hasKey, keyLabel } from '../../lib/keys';
import { cluster } from '../../state/cluster.svelte';
import { childrenWords, timeoutWords } from '../joins/words';
import { isUnnamedKey, JOINS } from './obstacles';

/** An obstacle in plain words. */
export const sentence = (it: Obstacle): string =>
  typeof it.partition === 'number' && !JOINS.includes(it.kind)
    ? `${t('partition.named', { k: String(it.partition) })}: ${words(it)}`
    : words(it);

function words(it: Obstacle): string {
  if (isUnnamedKey(it)) return t('why.keyAlone', { n: it.count });
  if (it.kind === 'fan_in') {
    const children = childrenWords({ done: it.count, of: it.of ?? 0, missing: it.missing ?? [] });
    return t('why.fan_in', { name: it.name, children, timeout: timeoutWords(it.until) });
  }
  const key = keyLabel(it);
  return t(`why.${it.kind}`, {
    n: it.count,
    position: String(it.position),
    key,
    consumer: it.consumer,
    until: it.until && relative(it.until, cluster.now),
    limit: it.limit,
    name: it.name,
    reason: it.reason,
    tenant: it.header && t(hasKey(it) ? 'why.tenant' : 'why.noTenant', { header: it.header, key }),
  });
}
