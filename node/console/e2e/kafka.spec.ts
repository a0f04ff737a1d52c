import { expect, expectAccessible, field, link, rows, test } from './support/test';

const ODD = '<b>audit</b>';

test('Kafka groups show their lag, and never 0 for an unavailable partition', async ({ page, api, open }) => {
  await api.create('orders');
  let offsets: object[] = [];
  await page.route(`**/v1/kafka-groups?namespace=${api.namespace}`, (route) => route.fulfill({ json: { offsets } }));
  await open('kafka-groups');
  await expect(page.locator('main')).toContainText('No Kafka group has committed an offset');
  await expectAccessible(page, 'no Kafka groups');

  offsets = [
    { group: ODD, topic: 'orders', partition: 1, offset: 3, end: null, lag: null },
    { group: 'billing', topic: 'orders', partition: 0, offset: 41, end: 50, lag: 9 },
    { group: 'billing', topic: 'orders', partition: 1, offset: 7, end: null, lag: null },
    { group: 'billing', topic: 'refunds', partition: 0, offset: 2, end: 4, lag: 2 },
    { group: 'mail', topic: 'orders', partition: 0, offset: 50, end: 50, lag: 0 },
  ];
  const groups = page.locator('main summary');
  await expect(groups).toHaveText([
    `${ODD} 1 topic Lag: unavailable`,
    'billing 2 topics Lag: at least 11',
    'mail 1 topic Lag: 0',
  ]);
  await groups.nth(1).click();
  await expect(rows(page, 'billing / orders')).toHaveText([/0\s*41\s*50\s*9/, /1\s*7\s*unavailable\s*unavailable/]);
  await expectAccessible(page, 'Kafka groups');
  await field(page, 'Filter by group').fill('bill');
  await expect(groups).toHaveCount(1);
  await link(page, 'orders').click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText('orders');
});

test('a group beyond a truncated list is loaded by name', async ({ page, open }) => {
  await page.route('**/v1/kafka-groups?*', (route) => {
    const group = new URL(route.request().url()).searchParams.get('group');
    const offsets = [{ group: group ?? 'audit', topic: 'orders', partition: 0, offset: 1, end: 2, lag: 1 }];
    return route.fulfill({ json: { offsets, more: !group } });
  });
  await open('kafka-groups');
  await expect(page.locator('main')).toContainText('Only the first');
  await field(page, 'Exact group name').fill('mail');
  await expect(page.locator('main summary')).toHaveText(['mail 1 topic Lag: 1']);
});
