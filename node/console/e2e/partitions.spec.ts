import { button, dialog, expect, expectAccessible, field, link, row, rows, submit, test } from './support/test';

test('a partitioned queue is one queue, with a breakdown and a choice of partition', async ({ page, api, open }) => {
  await open('queues?create=1');
  await field(dialog(page), 'Partitions').fill('4');
  await submit(page, 'Create', { Name: 'orders', Shards: '1' });
  const call = async (method: string, path: string, body: unknown, type = 'application/json') => {
    const url = `${api.url}v1/${path}${path.includes('?') ? '&' : '?'}namespace=${api.namespace}`;
    const response = await fetch(url, { method, headers: { 'Content-Type': type }, body: JSON.stringify(body) });
    expect(response.ok).toBe(true);
    return response.json();
  };
  const messages = [0, 1, 1, 2, 2, 2].map((partition, index) => ({ partition, body: `order ${index}` }));
  await call('POST', 'queues/orders/messages', { messages }, 'application/vnd.quorate.batch+json');
  const [{ lease }] = (await call('POST', 'queues/orders/receive?partition=2', {})).messages;
  await call('POST', 'queues/orders/settle', [{ lease, outcome: 'park', reason: 'no stock' }]);
  await call('PUT', 'kv/cart?partition=3', 'full');

  await expect(rows(page, 'Partitions')).toHaveText([/0\s*1/, /1\s*2/, /2\s*2/, /3\s*0/]);
  await expect(page.getByText('no stock')).toBeVisible();
  await expectAccessible(page, 'a partitioned queue');
  if (process.env.CONSOLE_SCREENSHOT) await page.screenshot({ path: process.env.CONSOLE_SCREENSHOT, fullPage: true });

  await link(page, 'Messages').click();
  await link(page, 'Partition 1').click();
  await expect(row(page, 'order ')).toHaveCount(2);
  await field(page, 'Partition').selectOption('2');
  await row(page, 'order 3').getByRole('link').first().click();
  await expect(dialog(page)).toContainText('no stock');
  await button(dialog(page), 'Redrive').click();
  await expect(dialog(page)).toContainText('only partition 2');
  await button(dialog(page), 'Redrive').click();

  await open('queues');
  await expect(row(page, 'orders')).toContainText(/4 partitions\s*\S+\s*6/);
  await open('search?text=order 5');
  await expect(rows(page, 'Timeline')).toHaveText([/orders@2 #3/]);
  await open('kv');
  await field(page, 'Partition').selectOption('3');
  await expect(row(page, 'cart')).toContainText('full');
});
