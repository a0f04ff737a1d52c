import type { Obstacle } from '../../api/types';
import { t } from '../../i18n';
import { relative } from '../../i18n/format';
import { hasKey, keyLabel } from '../../lib/keys';
import { cluster } from '../../state/cluster.svelte';
import { isUnnamedKey } from './obstacles';

/** An obstacle in plain words. */
export const sentence = (it: Obstacle): string =>
  typeof it.partition === 'number' ? `${t('partition.named', { k: String(it.partition) })}: ${words(it)}` : words(it);

function words(it: Obstacle): string {
  if (isUnnamedKey(it)) return t('why.keyAlone', { n: it.count });
  const key = keyLabel(it);
  return t(`why.${it.kind}`, {
    n: it.count,
    position: String(it.position),
    key,
    consumer: it.consumer,
    until: it.until && relative(it.until, cluster.now),
    limit: it.limit,
    tenant: it.header && t(hasKey(it) ? 'why.tenant' : 'why.noTenant', { header: it.header, key }),
  });
}
