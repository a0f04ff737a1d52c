import type { Api } from './support/api';
import { expect, expectAccessible, link, test } from './support/test';

const ODD = '<b>a/b</b>';

async function register(api: Api, ...fields: object[]): Promise<number> {
  const url = new URL(`registry/${api.namespace}/subjects/${encodeURIComponent(ODD)}/versions`, api.url);
  const body = JSON.stringify({ schema: JSON.stringify({ type: 'record', name: 'R', fields }) });
  const response = await fetch(url, { method: 'POST', body });
  expect(response.ok).toBe(true);
  return (await response.json()).id;
}

test('a version shows how it differs from the one before', async ({ page, api, open }) => {
  await register(api, { name: 'count', type: 'int' });
  await register(api, { name: 'count', type: 'long' });
  await open('schemas');
  await link(page, ODD).click();
  await expect(page.locator('main .removed')).toHaveText([/"int"/]);
  await expect(page.locator('main .added')).toHaveText([/"long"/]);
  await expectAccessible(page, 'schemas');
  await link(page, '1').click();
  await expect(page.getByRole('group', { name: 'Schema' })).toContainText('"int"');
  await expect(page.locator('main .added')).toHaveCount(0);
});

test('an Avro body is shown decoded', async ({ page, api, open }) => {
  const id = await register(api, { name: 'count', type: 'int' });
  await api.create('orders');
  await api.publish('orders', { body_base64: Buffer.from([0, 0, 0, 0, id, 14]).toString('base64') });
  await open('queues/orders/messages?message=1');
  await expect(page.getByRole('group', { name: 'Body' })).toContainText('"count": 7');
});
