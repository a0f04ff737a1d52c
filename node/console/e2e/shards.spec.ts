import type { Page } from '@playwright/test';
import type { Layout } from '../src/api/types';
import { Api } from './support/api';
import type { Cluster } from './support/cluster';
import { button, dialog, expect, expectAccessible, field, link, row, rows, submit, test } from './support/test';

const SLOW = { timeout: 60_000 };

const node = (page: Page, name: string) => rows(page, 'Nodes').filter({ hasText: name });
const banner = (page: Page) => page.getByRole('alert').first();

/** Puts `shop` into shard 1 on n1, n2 and n3, and adds two empty data nodes. */
async function shop(cluster: Cluster) {
  const api = new Api(cluster.url(), 'shop');
  await api.call('PUT', 'namespaces/shop?partitions=1', {});
  await api.call('PUT', 'cluster/balancing', { paused: true });
  await cluster.addDataNodes();
  await api.stuckOrder();
  return api;
}

async function expectOn(api: Api, name: string) {
  await expect(async () => {
    const { shards }: Layout = await api.get('shards');
    expect(shards[1]?.nodes).toContain(name);
    expect(shards[1]?.to).toBeUndefined();
  }).toPass(SLOW);
}

test('shards appear with the first namespace in a data shard', async ({ page, ownCluster }) => {
  const api = new Api(ownCluster.url('n2'), 'shop');
  await page.goto(`${api.url}#/cluster`);
  await expect(rows(page, 'Members')).toHaveCount(3);
  await expect(page.locator('main')).not.toContainText(/shard/i);

  await link(page, 'Namespaces').click();
  await button(page, 'Create namespace').click();
  await submit(page, 'Create', { Name: 'plain' });
  await expect(row(page, 'plain').getByRole('cell').nth(1)).toHaveText('0');
  await button(page, 'Create namespace').click();
  await field(page, 'Store it in a data shard').check();
  await expect(dialog(page)).toContainText('no point-in-time recovery');
  await expect(page.locator('[data-code="CLI"]')).toContainText('--partitions 1');
  await submit(page, 'Create', { Name: 'shop' });
  await expect(row(page, 'shop').getByRole('cell').nth(1)).toHaveText('1');
  await button(page, 'Create namespace').click();
  await field(page, 'Store it in a data shard').check();
  await expect(dialog(page)).not.toContainText('no point-in-time recovery');
  await button(page, 'Cancel').click();

  await link(page, 'Cluster').click();
  await expect(rows(page, 'Shards')).toHaveText([/Active.*all others/, /Active.*n1, n2, n3.*shop/]);
  await api.create('orders');
  await link(page, 'shop').click();
  await link(page, 'Audit log').click();
  await expect(row(page, 'create-queue')).toContainText('orders');
  await field(page, 'Shard').selectOption('0');
  await expect(row(page, 'plain')).toBeVisible();
  await expect(row(page, 'create-queue')).toHaveCount(0);
});

test('a node without replicas forwards changes', async ({ page, ownCluster }) => {
  const api = await shop(ownCluster);
  await page.goto(`${ownCluster.url('d5')}#/queues/orders?namespace=shop`);
  await button(page, 'Redrive key').click();
  await submit(page, 'Redrive');
  expect((await api.stats('orders')).parked).toBe(0);
  await link(page, 'Cluster').click();
  await expect(button(page, 'Make leader')).toHaveCount(2);
  await button(page, 'Resume balancing').click();
  await submit(page, 'Resume balancing');
});

test('a replica is moved, and a data node is removed', async ({ page, ownCluster, expectedErrors }) => {
  expectedErrors.push(/status of 429/);
  const api = await shop(ownCluster);
  await page.goto(`${ownCluster.url('n2')}#/cluster`);
  await expect(node(page, 'd4')).toContainText(/Data node\s+Up\s+zone-d4/);
  await expect(rows(page, 'Members of shard 0')).toHaveCount(3);
  await expect(button(page, 'Make leader')).toHaveCount(2);
  await expect(page.getByText('Balancing is paused')).toBeVisible();

  await button(page, 'Move a replica').click();
  await field(page, 'From').selectOption('n3');
  await field(page, 'To').selectOption('d4');
  await expectAccessible(page, 'a move');
  await submit(page, 'Move');
  await expectOn(api, 'd4');
  await expect(rows(page, 'Shards').nth(1)).toContainText(/Active.*d4/);
  await expect(node(page, 'd4').getByRole('cell').nth(5)).toHaveText('1');
  await expect(rows(page, 'Load per shard')).toHaveCount(2);
  await expectAccessible(page, 'shards');
  await button(page, 'Unpin').click();
  await submit(page, 'Unpin');
  await expect(page.getByText('Pinned')).toHaveCount(0);

  await button(node(page, 'd4'), 'Remove').click();
  await submit(page, 'Remove', { 'Type d4 to confirm': 'd4' });
  await expect(page.getByRole('status')).toContainText('d4 is leaving');
  await expect(node(page, 'd4')).toContainText('Leaving');
  await button(node(page, 'd4'), 'Finish removal').click(SLOW);
  await submit(page, 'Remove', { 'Type d4 to confirm': 'd4' });
  await expect(rows(page, 'Nodes')).toHaveCount(4);

  await button(page, 'Resume balancing').click();
  await submit(page, 'Resume balancing');
  await expect(page.getByText('Balancing is on')).toBeVisible();
  expect((await api.get('shards')).paused).toBe(false);
  expect((await api.stats('orders')).parked).toBe(3);
});

test('a data shard without a majority is named, and its counts are unknown', async ({
  page,
  ownCluster,
  expectedErrors,
}) => {
  expectedErrors.push(/status of 50\d/);
  const api = await shop(ownCluster);
  for (const [from, to] of [
    ['n2', 'd4'],
    ['n3', 'd5'],
  ] as const) {
    await api.call('POST', 'shards/1/move', { from, to });
    await expectOn(api, to);
  }
  await page.goto(`${ownCluster.url('n2')}#/cluster?namespace=shop`);
  await expect(page.locator('main')).toContainText('tolerates 1 failure');
  await ownCluster.kill('d4');
  await expect(page.locator('main')).toContainText('tolerates no failure');
  await expect(node(page, 'd4')).toContainText('No answer');
  await ownCluster.kill('d5');
  await expect(banner(page)).toContainText(/Unavailable shards: 1\..*shop is affected/s);
  await expect(rows(page, 'Shards')).toHaveText([/Active/, /No majority/]);

  await link(page, 'Audit log').click();
  await expect(page.getByText('Shard 1 did not answer.')).toBeVisible();
  await link(page, 'Namespaces').click();
  await expect(row(page, 'shop')).toContainText(/No answer\s*(unknown\s*){5}/);
  await link(page, 'default').click();
  await expect(banner(page)).toContainText('default is in a shard that works');

  for (const name of ['d4', 'd5']) ownCluster.run(name);
  await expect(page.getByRole('alert')).toHaveCount(0, SLOW);
});

test('a data shard is usable while shard 0 has no majority', async ({ page, ownCluster, expectedErrors }) => {
  expectedErrors.push(/status of 50\d/);
  const api = await shop(ownCluster);
  for (const [from, to] of [
    ['n2', 'd4'],
    ['n3', 'd5'],
  ] as const) {
    await api.call('POST', 'shards/1/move', { from, to });
    await expectOn(api, to);
  }
  for (const name of ['n2', 'n3']) await ownCluster.kill(name);
  await page.goto(`${ownCluster.url('d4')}#/queues/orders?namespace=shop`);
  await expect(banner(page)).toContainText(/Unavailable shards: 0\..*shop is in a shard that works/s);
  await button(page, 'Redrive key').click();
  await submit(page, 'Redrive');
  expect((await api.stats('orders')).parked).toBe(0);
});

test('the load names a hot partition and the split that would help', async ({ page, open }) => {
  const figures = { traffic: 3 << 20, bytes: 0 };
  const json = {
    nodes: [{ name: 'n1', busy: true, full: false, ...figures }],
    shards: [{ id: 0, ...figures }],
    namespaces: [{ name: 'shop@3', shard: 0, hot: true, ...figures }],
    splits: [{ source: 0, namespaces: ['shop@1', 'shop@2'], ...figures }],
  };
  await page.route('**/v1/cluster/load', (route) => route.fulfill({ json }));
  await open('cluster');
  await expect(rows(page, 'Load per node')).toHaveText([/n1\s+Busy\s+3.*MiB\/s/]);
  await expect(page.getByText('shop@3 alone overloads')).toBeVisible();
  await expect(page.getByText('shop@1, shop@2 from shard 0')).toBeVisible();
  await expectAccessible(page, 'the load');
});

test('moves show their progress, and only administrators get actions', async ({ page, api, open }) => {
  const layout: Layout = await api.get('shards');
  const shard = { active: true, leader: 'n1', nodes: ['n1', 'n2', 'd9'], state_bytes: 0, tolerance: 1, pinned: true };
  layout.nodes.push({ name: 'd9', zone: '<b>east</b>', data_node: true, leaving: false, reachable: true });
  layout.shards.push(
    { ...shard, id: 98, namespaces: [], from: 'n3', to: 'd9', lag_entries: 1200 },
    { ...shard, id: 99, namespaces: [], lag_entries: 0 },
  );
  layout.planned = [{ shard: 99, from: 'n1', to: 'n2', leadership: true }];
  const user = { name: 'viewer', grants: [{ namespace: api.namespace, pattern: '*', permissions: ['admin'] }] };
  await page.route('**/v1/shards', (route) => route.fulfill({ json: layout }));
  await page.route('**/v1/session', (route) => route.fulfill({ json: { user } }));
  await open('cluster');
  await expect(rows(page, 'Moves')).toHaveText([
    /98\s+Replica\s+n3\s+d9\s+Under way\s+1,200 entries behind/,
    /99\s+Leadership\s+n1\s+n2\s+Planned/,
  ]);
  await expect(node(page, 'd9')).toContainText('<b>east</b>');
  await expect(page.locator('header')).toContainText('viewer');
  await expect(page.getByRole('button', { name: /balancing|Move|Remove|Unpin/ })).toHaveCount(0);
  await page.setViewportSize({ width: 390, height: 800 });
  expect(await page.locator('html').evaluate((it) => it.scrollWidth - it.clientWidth)).toBe(0);
});
