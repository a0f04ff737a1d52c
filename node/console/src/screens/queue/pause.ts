import { switchSub } from '../../api/commands/queues';
import type { Source } from '../../api/types';
import { t } from '../../i18n';
import { visible } from '../../lib/visible';
import { ask } from '../../state/feedback.svelte';

export const askToSwitch = (source: Source, action: 'pause' | 'resume') =>
  ask({
    title: `${t(`sub.${action}`)} ${visible(source.queue)} / ${source.sub}`,
    text: t(`sub.${action}.text`),
    verb: t(`sub.${action}`),
    command: switchSub(source, action),
  });
