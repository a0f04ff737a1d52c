<script lang="ts">
  import { number } from '../i18n/format';

  let { value, tone }: { value: number; tone?: 'bad' | 'warn' } = $props();
</script>

<td class={['numeric', value === 0 ? 'muted' : tone && `${tone} toned strong`]}>{number(value)}</td>
