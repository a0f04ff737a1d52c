<script lang="ts" module>
  const PATHS = {
    overview: 'M3 12h4l3-8 4 16 3-8h4',
    queues: 'M4 5h16v4H4zM4 13h16M4 17h16M4 21h10',
    workflows: 'M3 3h7v7H3zM14 14h7v7h-7zM6.500 10v7.500H14M10 6.500h7.500V14',
    exchanges: 'M3 12h6l5-6h7M9 12l5 6h7M18 3l3 3-3 3M18 15l3 3-3 3',
    publish: 'M21 3 10 14M21 3l-7 18-4-7-7-4z',
    schedules: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 7v5l3 2',
    schemas: 'M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2',
    consumers: 'M12 3v11M8 10l4 4 4-4M4 15v5h16v-5',
    connections: 'M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4',
    'kafka-groups': 'M3 6h18M3 12h18M3 18h18M16 4v4M8 10v4M13 16v4',
    kv: 'M8 11a4.500 4.500 0 1 0 0 9 4.500 4.500 0 0 0 0-9M11 12l9-9M16 7l3 3',
    cluster: 'M9 3h6v6H9zM3 15h6v6H3zM15 15h6v6h-6zM12 9v3M6 15v-3h12v3',
    namespaces: 'M3 5h6l2 3h10v11H3z',
    users: 'M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c0-8 16-8 16 0',
    audit: 'M6 3h9l4 4v14H6zM10 12h5M10 16h5',
    api: 'm8 7-5 5 5 5M16 7l5 5-5 5M13 5l-2 14',
    search: 'M11 4a7 7 0 1 0 0 14 7 7 0 0 0 0-14M16 16l5 5',
    close: 'M6 6l12 12M18 6 6 18',
    menu: 'M4 6h16M4 12h16M4 18h16',
    plus: 'M12 5v14M5 12h14',
    copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
    alert: 'M12 3 2 20h20zM12 10v4M12 17v.1',
    check: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M8 12l3 3 5-6',
    info: 'M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18M12 11v5M12 8v.1',
  };
  export type IconName = keyof typeof PATHS;
</script>

<script lang="ts">
  let { name, size = 16 }: { name: IconName; size?: number } = $props();
</script>

<svg viewBox="0 0 24 24" width={size} height={size} aria-hidden="true"><path d={PATHS[name]} /></svg>

<style>
  svg {
    flex: none;
    fill: none;
    stroke: currentColor;
    stroke-width: 1.8;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
</style>
