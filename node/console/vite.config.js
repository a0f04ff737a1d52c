import { readFileSync } from 'node:fs';
import { svelte } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vite';

const LICENCES = { Svelte: 'svelte/LICENSE.md', uPlot: 'uplot/LICENSE' };

const notices = Object.entries(LICENCES)
  .map(([name, file]) => `/*! ${name}\n\n${readFileSync(new URL(`node_modules/${file}`, import.meta.url), 'utf8')}*/`)
  .join('\n');

// The node embeds four files by name, and its content security policy forbids inline and data: assets.
export default defineConfig({
  base: './',
  plugins: [svelte()],
  build: {
    // The node's build includes these files, so they must never be missing.
    emptyOutDir: false,
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: false,
    rolldownOptions: {
      output: { entryFileNames: 'console.js', assetFileNames: 'console[extname]', postBanner: notices },
    },
  },
});
