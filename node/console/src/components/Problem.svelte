<script lang="ts">
  import type { ApiError } from '../api/client';
  import { t } from '../i18n';
  import { visible } from '../lib/visible';

  let { error }: { error: ApiError | undefined } = $props();

  function headline({ status, problem }: ApiError): string {
    if (status === 0) return t('error.unreachable');
    if (status === 401) return t('error.credentials');
    if (status === 403) return t('error.forbidden');
    if (status === 404) return t('error.missing');
    if (status === 412 || problem?.reason === 'PRECONDITION_FAILED') {
      return t('error.changed');
    }
    if (status >= 500) return t('error.unavailable');
    return t('error.rejected');
  }
</script>

{#if error}
  <div class={['notice', error.isTransient ? 'warn' : 'bad']} role="alert">
    <strong>{headline(error)}</strong>
    {#if error.problem}
      <p lang="en">{visible(error.problem.detail)}</p>
      <p lang="en" class="muted">{visible(error.problem.action)}</p>
    {/if}
  </div>
{/if}

<style>
  p::first-letter {
    text-transform: uppercase;
  }
</style>
