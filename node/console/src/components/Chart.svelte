<script lang="ts" module>
  export interface Series {
    label: string;
    hue: keyof typeof HUES;
    values: number[];
  }

  // A canvas cannot use the style sheet's colours.
  const HUES = { indigo: '#6d72f6', green: '#16a571', red: '#e5484d' };
  const HEIGHT = 170;
  const TICK_SECONDS = [1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600];
</script>

<script lang="ts">
  import { untrack } from 'svelte';
  import uPlot from 'uplot';
  import { clockTime, compact, number } from '../i18n/format';
  import { preferences } from '../state/preferences.svelte';

  /** `times` are in milliseconds. */
  let { title, times, series }: { title: string; times: number[]; series: Series[] } = $props();

  let width = $state(0);
  let hovered = $state<number>();
  let plot = $state.raw<uPlot>();
  const data = $derived<uPlot.AlignedData>([times, ...series.map((it) => it.values)]);
  const shown = $derived(Math.min(hovered ?? Infinity, times.length - 1));

  function options(isDark: boolean): uPlot.Options {
    const axis = {
      stroke: isDark ? '#9ba5ba' : '#565f73',
      font: `11px ${getComputedStyle(document.body).fontFamily}`,
      ticks: { show: false },
    };
    return {
      width,
      height: HEIGHT,
      ms: 1,
      padding: [8, 20, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: { y: { range: (_plot, _min, max) => [0, Math.max(1, max * 1.15)] } },
      axes: [
        {
          ...axis,
          size: 26,
          space: 64,
          incrs: TICK_SECONDS.map((seconds) => seconds * 1000),
          grid: { show: false },
          values: (_plot, ticks, _axis, _space, step) => ticks.map((at) => clockTime(at, step < 60_000)),
        },
        {
          ...axis,
          size: 48,
          grid: { stroke: isDark ? '#272d3c' : '#eceef2', width: 1 },
          values: (_plot, ticks) => ticks.map(compact),
        },
      ],
      series: [
        {},
        ...series.map(({ hue }) => ({
          stroke: HUES[hue],
          fill: `${HUES[hue]}14`,
          width: 1.75,
          points: { show: false },
        })),
      ],
      hooks: { setCursor: [({ cursor }) => (hovered = cursor.idx ?? undefined)] },
    };
  }

  function draw(target: HTMLElement) {
    const { isDark } = preferences;
    const created = untrack(() => new uPlot(options(isDark), data, target));
    plot = created;
    return () => created.destroy();
  }

  $effect(() => plot?.setData(data));
  $effect(() => plot?.setSize({ width, height: HEIGHT }));
</script>

<div class="card padded">
  <div class="row spread">
    <h2>{title}</h2>
    <ul class="row muted">
      {#if hovered !== undefined}<li>{clockTime(times[shown] ?? 0, true)}</li>{/if}
      {#each series as { label, hue, values } (hue)}
        <li><span class="dot" style:background={HUES[hue]}></span> {label} <b>{number(values[shown] ?? 0)}</b></li>
      {/each}
    </ul>
  </div>
  <div class="plot" role="img" aria-label={title} bind:clientWidth={width} {@attach draw}></div>
</div>

<style>
  ul {
    gap: 0 12px;
    font-size: 12px;
  }
  b {
    color: var(--text);
    font-weight: 600;
    font-variant-numeric: tabular-nums;
  }
  .plot {
    height: 170px;
    margin: 8px 0 -6px;
    overflow: hidden;
  }
</style>
