<script lang="ts">
  import Icon from '../components/Icon.svelte';
  import { t } from '../i18n';
  import { searchLink } from '../state/links';
  import { refresh } from '../state/poll.svelte';
  import { go, route } from '../state/route.svelte';

  const applied = $derived((route.segments[0] === 'search' && route.params.text) || '');
  let text = $derived(applied);

  function submit(event: SubmitEvent) {
    event.preventDefault();
    // An id that is copied from a mail or a log often has a space around it.
    const wanted = text.trim();
    if (wanted === applied) refresh();
    else go(searchLink(wanted));
  }
</script>

<form role="search" onsubmit={submit}>
  <span class="muted"><Icon name="search" /></span>
  <input
    type="search"
    aria-label={t('search.title')}
    placeholder={t('search.hint')}
    autocapitalize="off"
    spellcheck="false"
    bind:value={text}
  />
</form>

<style>
  form {
    position: relative;
  }
  span {
    position: absolute;
    top: 8px;
    left: 9px;
    display: flex;
    pointer-events: none;
  }
  input {
    padding-left: 31px;
  }
</style>
