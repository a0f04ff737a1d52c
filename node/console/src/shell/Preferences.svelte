<script lang="ts">
  import { t } from '../i18n';
  import { preferences } from '../state/preferences.svelte';
</script>

<div>
  <select aria-label={t('nav.theme')} bind:value={preferences.theme}>
    <option value="system">{t('nav.system')}</option>
    <option value="light">{t('nav.light')}</option>
    <option value="dark">{t('nav.dark')}</option>
  </select>
  <select aria-label={t('nav.language')} bind:value={preferences.language}>
    <option value="en" lang="en">English</option>
    <option value="ru" lang="ru">Русский</option>
  </select>
</div>

<style>
  div {
    display: flex;
    gap: 6px;
    font-size: 12px;
  }
  select {
    padding-inline: 5px;
    border-color: var(--line);
  }
</style>
