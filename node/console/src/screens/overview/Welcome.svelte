<script lang="ts">
  import { asCli } from '../../api/commands/command';
  import { scoped } from '../../api/paths';
  import Code from '../../components/Code.svelte';
  import { t } from '../../i18n';
  import { link } from '../../state/route.svelte';

  const STEPS = [
    { name: 'queue create', operands: ['orders'], options: { order: 'key' } },
    { name: 'publish', operands: ['orders', '{"total":42}'], options: { key: 'order-1' } },
    { name: 'receive', operands: ['orders'], options: { count: 1 } },
  ];
</script>

<div class="card welcome">
  <div class="stack">
    <h2>{t('overview.welcome')}</h2>
    <p class="muted">{t('overview.welcomeText')}</p>
    <div><a class="button primary" href={link('queues', { create: 1 })}>{t('overview.first')}</a></div>
    <p class="muted">{t('overview.terminal')}</p>
    <Code label="CLI" text={STEPS.map((cli) => asCli({ call: scoped(''), cli })).join('\n')} />
  </div>
</div>

<style>
  .welcome {
    padding: 56px 20px;
  }
  .stack {
    max-width: 620px;
    margin: 0 auto;
  }
  h2 {
    font-size: 20px;
  }
</style>
