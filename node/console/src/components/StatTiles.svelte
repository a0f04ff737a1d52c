<script lang="ts">
  import type { State, Stats } from '../api/types';
  import { t } from '../i18n';
  import { age, number } from '../i18n/format';
  import Tiles from './Tiles.svelte';

  let { stats, hrefOf }: { stats: Stats; hrefOf: (state: State) => string | undefined } = $props();

  const STATES = ['ready', 'leased', 'delayed', 'retrying', 'parked'] as const;
  const TONES: Partial<Record<State, 'bad' | 'warn'>> = { retrying: 'warn', parked: 'bad' };
</script>

<Tiles
  tiles={[
    ...STATES.map((state) => ({
      label: t(`state.${state}`),
      value: number(stats[state]),
      href: hrefOf(state),
      tone: stats[state] > 0 && TONES[state],
    })),
    { label: t('stat.oldest'), value: stats.length > 0 ? age(stats.oldest_age_ms) : '–' },
    { label: t('stat.in'), value: number(stats.published_per_second) },
    { label: t('stat.out'), value: number(stats.acknowledged_per_second) },
  ]}
/>
