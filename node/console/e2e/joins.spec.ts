import type { Page } from '@playwright/test';
import { Api } from './support/api';
import { child, fanInTimeout, wait } from './support/steps';
import { button, dialog, expect, expectAccessible, field, link, row, rows, test } from './support/test';

const DAY = 86_400_000;
const JOINS = 'Fan-ins and events';

const bar = (page: Page) => page.getByRole('region', { name: 'Delivery status' });

async function shoot(page: Page, name: string) {
  const directory = process.env.CONSOLE_SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/${name}.png` });
}

async function signal(page: Page, value: string, outcome: string) {
  await field(dialog(page), 'Value as JSON').fill(value);
  await button(dialog(page), 'Signal').click();
  await expect(dialog(page).locator('.notice code')).toHaveText(outcome);
  await shoot(page, `signal-${outcome}`);
  await page.keyboard.press('Escape');
}

test('a fan-in shows in the bar, the search and the key-value store', async ({ page, api, cluster, open }) => {
  const name = 'order-7/<b>lines';
  const ship = { queue: 'ship', body: 'order-7' };
  const failed = { queue: 'failed', body: 'order-7' };
  for (const queue of ['ship', 'failed']) await api.create(queue);
  await cluster.commit(api.namespace, child(name, 0, 3, ship), child(name, 2, 3, ship));
  await open('queues/ship');
  await expect(bar(page).locator('strong')).toContainText(`${name}: 2 of 3 done, child 1 missing. It has no timeout.`);
  await cluster.commit(api.namespace, fanInTimeout(name, 3, DAY, failed));
  await expect(bar(page)).toContainText('It times out in 24 hr.');
  await expect(page.getByText('Every message is done')).toHaveCount(0);
  await expectAccessible(page, 'a queue that waits for a fan-in');
  await shoot(page, 'bar');
  await link(page, 'Search for its name').click();
  await expect(rows(page, JOINS)).toHaveCount(1);

  await cluster.commit(api.namespace, child('order-70', 0, 2, ship), fanInTimeout('pack-order-7', 2, 1, failed));
  await expect.poll(async () => (await api.stats('failed')).ready).toBe(1);
  await open('search?text=order-7');
  await expect(rows(page, JOINS)).toHaveText([/<b>lines.*Incomplete.*child 1 missing/s, /pack-order-7.*Timed out/s]);
  await expect(rows(page, 'Timeline')).toHaveText([/From a fan-in’s timeout: 0 of 2 done, children 0, 1 missing/]);
  await link(page, name).click();
  await expect(row(page, name)).toContainText(/"timed_fan_in".*2 of 3 done, child 1 missing/s);
});

test('a waiting order is signalled, and its finished waits stay in its timeline', async ({
  page,
  api,
  cluster,
  open,
}) => {
  const name = 'paid/order-7?<i>';
  const next = { queue: 'orders', body: '7' };
  await api.create('orders');
  await api.setOptions('orders', { keep_status_ms: 600_000 });
  await cluster.commit(api.namespace, wait('order-7-review', 1, next), wait(name, DAY, next));
  await api.settle('orders', { outcome: 'ack' });
  await open('queues/orders/delayed');
  await expect(rows(page, 'Messages')).toHaveText([/Waiting for the event paid.*times out in 24 hr.*Signal/s]);
  await shoot(page, 'delayed');

  await open('search?text=order-7');
  await expect(rows(page, JOINS)).toHaveText([/order-7-review.*Timed out/s, /<i>.*Waiting.*in 24 hr/s]);
  await expect(page.getByRole('main')).not.toContainText('Delayed');
  await expectAccessible(page, 'a waiting order');
  await shoot(page, 'search-waiting');
  await button(row(page, 'A message in orders'), 'Signal').click();
  await field(dialog(page), 'Value as JSON').fill('anna');
  await expect(button(dialog(page), 'Signal')).toBeDisabled();
  await expect(page.locator('[data-code="CLI"]')).toContainText(`quorate signal '${name}' anna`);
  await shoot(page, 'signal');
  const value = '{"id":12345678901234567890}';
  await signal(page, value, 'delivered');
  await expect(rows(page, 'Timeline').last()).toContainText(`The event ${name} came`);

  const [woken] = await api.receive('orders');
  expect(woken?.headers['quorate-event']).toBe(value);
  await api.call('POST', 'queues/orders/settle', [{ lease: woken?.lease, outcome: 'ack' }]);
  await page.reload();
  await expect(rows(page, 'Timeline')).toHaveText([/Done.*Timed out waiting for the event/s, /Done.*<i> came/s]);
  await expect(button(page, 'Signal')).toHaveCount(0);
  await shoot(page, 'search-finished');
});

test('a cancelled waiter does not pass for a waiting one', async ({ page, api, cluster, open, expectedErrors }) => {
  expectedErrors.push(/status of 404.*\/ids\//);
  await api.create('orders');
  await cluster.commit(api.namespace, wait('o-1', DAY, { queue: 'orders', body: '' }));
  await api.call('DELETE', 'queues/orders/ids/event/o-1');
  await open('search?text=o-1');
  await expect(rows(page, JOINS)).toHaveText([/Ended/]);
  await open('kv');
  await button(page, 'Signal').click();
  await signal(page, '', 'late');
  await expect(row(page, 'event/o-1')).toContainText('nobody got it: null');
});

test('partitions, a rejected step and Russian', async ({ page, api, cluster, open }) => {
  await open('queues?create=1');
  for (const [label, value] of Object.entries({ Partitions: '4', Name: 'orders', Shards: '1' }))
    await field(dialog(page), label).fill(value);
  await field(dialog(page), 'Name').press('Enter');
  await expect(bar(page)).toBeVisible();
  const next = { queue: 'orders', body: 'order-7', key: 'ann' };
  await api.call('PUT', 'queues/orders', { retain: { count: 100 } }, { 'If-Match': '*' });
  await cluster.commit(`${api.namespace}@0`, wait('approved', DAY, next));
  // Each step fits while the name is new, so the second is rejected only after the commit.
  await cluster.commit(`${api.namespace}@1`, child('order-7', 0, 3, next), child('order-7', 1, 4, next));
  await expect(bar(page)).toContainText(/1 step .* was rejected.*fan-in\/order-7.*another number of children/s);
  await page.getByText('other findings').click();
  await expect(bar(page)).toContainText('order-7: 1 of 3 done, children 1, 2 missing');
  await shoot(page, 'rejected');
  await open('kv?partition=1');
  await expect(row(page, 'fan-in/order-7')).toContainText('"relayed"');
  await expect(page.getByRole('columnheader', { name: 'Fan-in or event' })).toHaveCount(0);
  await open('kv');
  await expect(row(page, 'event/approved')).toContainText('A message in orders waits');
  await shoot(page, 'kv');

  // Only its message ties this event to the order.
  await open('search?text=order-7');
  await button(row(page, 'A message in orders'), 'Signal').click();
  await signal(page, 'true', 'delivered');
  await expect(async () => {
    await page.reload();
    await expect(rows(page, 'Timeline')).toHaveText([/The event approved came/], { timeout: 5000 });
  }).toPass();
  await page.evaluate(() => localStorage.setItem('quorate.language', 'ru'));
  await page.reload();
  await expect(rows(page, 'Сборки и события')).toHaveText([/не хватает подзадач 1, 2/, /Доставлено/]);
  await shoot(page, 'russian');
});

test('a user who may not read keys sees only the messages', async ({ page, ownCluster, expectedErrors }) => {
  expectedErrors.push(/status of 40[13]/);
  const password = 'correct horse battery';
  const api = new Api(ownCluster.url());
  const next = { queue: 'orders', body: '7' };
  await api.create('orders');
  await ownCluster.commit('default', wait('o-1', DAY, next), child('o-1', 0, 2, next));
  const grant = (namespace: string, pattern: string, permission: string) => ({
    password,
    grants: [{ namespace, resource: 'queue', pattern, permissions: [permission] }],
  });
  await api.call('PUT', 'users/admin', grant('*', '*', 'admin'));
  const Authorization = `Basic ${Buffer.from(`admin:${password}`).toString('base64')}`;
  await api.call('PUT', 'users/viewer', grant('default', 'orders', 'peek'), { Authorization });

  await page.goto(`${api.url}#/search?text=o-1`);
  await field(page, 'User').fill('viewer');
  await field(page, 'Password').fill(password);
  await button(page, 'Log in').click();
  await expect(rows(page, 'Timeline')).toHaveText([/Waiting for the event o-1/]);
  await expect(page.getByText(JOINS, { exact: true })).toHaveCount(0);
  await expect(page.getByRole('alert')).toHaveCount(0);
});
