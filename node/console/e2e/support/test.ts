import { join } from 'node:path';
import AxeBuilder from '@axe-core/playwright';
import { test as base, expect, type Locator, type Page } from '@playwright/test';
import { Api } from './api';
import { Cluster } from './cluster';

const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
  "form-action 'none'; frame-ancestors 'none'";

/** Stands in for the node's embedded copy, so that a change needs no Rust build. */
async function serveBundle(page: Page, directory: string) {
  await page.route(/^http:\/\/[^/]+\/(prefix\/)?(console\.js|console\.css|favicon\.svg)?$/, (route) => {
    const file = new URL(route.request().url()).pathname.split('/').at(-1) || 'index.html';
    return route.fulfill({ path: join(directory, file), headers: { 'Content-Security-Policy': POLICY } });
  });
}

async function withCluster(use: (cluster: Cluster) => Promise<void>) {
  const cluster = new Cluster();
  try {
    await cluster.start();
    await use(cluster);
  } finally {
    await cluster.remove();
  }
}

interface Fixtures {
  /** Works in a namespace of this test alone, which `CONSOLE_IN_DATA_SHARD=1` puts into a data shard. */
  api: Api;
  /** Opens a screen in that namespace. */
  open: (place: string) => Promise<void>;
  /** For tests that kill nodes or turn authentication on. */
  ownCluster: Cluster;
  /** The browser logs every failed request. A test adds the failures that it provokes. */
  expectedErrors: RegExp[];
}

/* eslint-disable no-empty-pattern -- Playwright reads a fixture's dependencies from the pattern */
export const test = base.extend<Fixtures, { cluster: Cluster }>({
  cluster: [({}, use) => withCluster(use), { scope: 'worker' }],
  ownCluster: ({ page }, use) =>
    withCluster(async (cluster) => {
      await use(cluster);
      await page.close(); // a poll would fail when the nodes are killed
    }),
  expectedErrors: ({}, use) => use([]),

  async api({ cluster }, use, { testId }) {
    const api = new Api(cluster.url(), `test-${testId.slice(-8)}`);
    const placing = process.env.CONSOLE_IN_DATA_SHARD ? '?partitions=1' : '';
    await api.call('PUT', `namespaces/${api.namespace}${placing}`, {});
    await use(api);
  },

  async open({ page, api }, use) {
    await use(async (place) => {
      await page.goto(`${api.url}#/${place}${place.includes('?') ? '&' : '?'}namespace=${api.namespace}`);
    });
  },

  // Every test fails on a policy violation, a logged error, a script's dialog or a request to another origin.
  async page({ page, expectedErrors }, use) {
    const bundle = process.env.CONSOLE_FROM_DIST;
    if (bundle) await serveBundle(page, bundle === '1' ? 'dist' : bundle);
    const faults: string[] = [];
    await page.addInitScript(() =>
      addEventListener('securitypolicyviolation', (event) => console.error(`CSP: ${event.violatedDirective}`)),
    );
    page.on('pageerror', (error) => faults.push(String(error.stack)));
    page.on('dialog', (dialog) => faults.push(`dialog: ${dialog.message()}`));
    page.on('console', (message) => {
      if (message.type() === 'error') faults.push(`${message.text()} ${message.location().url}`);
    });
    page.on('request', (request) => {
      const isOwn = new URL(request.url()).origin === new URL(page.url()).origin;
      if (!isOwn && !request.isNavigationRequest()) faults.push(`another origin: ${request.url()}`);
    });
    page.on('response', (response) => {
      const isPage = response.request().isNavigationRequest();
      if (isPage && response.headers()['content-security-policy'] !== POLICY)
        faults.push('the page has another policy');
    });
    await use(page);
    expect(faults.filter((fault) => !expectedErrors.some((pattern) => pattern.test(fault)))).toEqual([]);
  },
});

export { expect };

type Scope = Page | Locator;

export const button = (scope: Scope, name: string) => scope.getByRole('button', { name, exact: true });
export const link = (scope: Scope, name: string) => scope.getByRole('link', { name, exact: true });
export const field = (scope: Scope, label: string) => scope.getByLabel(label, { exact: true });
export const dialog = (page: Page) => page.getByRole('dialog').last();
export const row = (scope: Scope, text: string) => scope.getByRole('row').filter({ hasText: text });
export const rows = (scope: Scope, table: string) => scope.getByRole('table', { name: table }).locator('tbody tr');

/** Fills in the open dialog, submits it, and waits for it to close. */
export async function submit(page: Page, verb: string, values: Record<string, string> = {}) {
  for (const [label, value] of Object.entries(values)) await field(dialog(page), label).fill(value);
  await button(dialog(page), verb).click();
  await expect(page.getByRole('dialog')).toHaveCount(0);
}

export async function expectAccessible(page: Page, what: string) {
  for (const colorScheme of ['dark', 'light'] as const) {
    await page.emulateMedia({ colorScheme });
    await expect(page.locator('html')).toHaveAttribute('data-theme', colorScheme);
    // The legacy mode only leaves out frames, which the console has none of, and is much faster.
    const { violations } = await new AxeBuilder({ page }).options({ preload: false }).setLegacyMode().analyze();
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`),
    );
    expect.soft(found, `${what}, ${colorScheme}`).toEqual([]);
  }
}
