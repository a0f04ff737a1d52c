<script lang="ts"></script>

<span><img src="favicon.svg" alt="" width="26" height="26" />Quorate</span>

<style>
  span {
    display: flex;
    gap: 9px;
    align-items: center;
    color: var(--text);
    font-size: 17px;
    font-weight: 650;
    letter-spacing: -0.02em;
  }
</style>
