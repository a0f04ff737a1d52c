import { STACK } from './support/api';
import { button, dialog, expect, field, link, rows, submit, test } from './support/test';

const BOX = 'Search all queues';

test('three actions lead from an order’s id to where it is stuck, why, and the stack trace', async ({
  page,
  api,
  open,
}) => {
  const id = 'order-1042';
  for (const queue of ['checkout', 'payments', 'audit']) await api.create(queue);
  await api.setOptions('checkout', { keep_status_ms: 600_000 });
  await api.publish('checkout', { id, body: 'cart' });
  await api.settle('checkout', { outcome: 'ack' });
  await api.publish('payments', { id, body: 'charge' }, { id: 'order-1043', body: 'charge' });
  await api.settle('payments', { outcome: 'park', reason: 'CardError: card declined', stack: STACK });
  await api.publish('audit', { json: { order: id } });
  await open('cluster');

  await field(page, BOX).click();
  await page.keyboard.type(id);
  await page.keyboard.press('Enter');

  const stuck = page.getByRole('group', { name: 'payments #1' });
  await expect(stuck).toContainText(/Parked.*CardError: card declined/s);
  await expect(field(stuck, 'Stack trace')).toHaveText(STACK);
  await expect(field(stuck, 'Stack trace')).toBeInViewport({ ratio: 1 });
  await expect(rows(page, 'Timeline')).toHaveText([/checkout #1\s*Done/, /payments #1\s*Parked/, /audit #1\s*Ready/]);
  await expect(page.getByText('incomplete')).toHaveCount(0);

  await button(stuck, 'Redrive').click();
  await submit(page, 'Redrive');
  await expect(stuck).toContainText('Ready');
});

test('a message that waits for its key shows the failure ahead of it', async ({ page, api, open }) => {
  for (const queue of ['park-key', 'block'] as const) {
    await api.create(queue, { order: 'key', max_attempts: 1, on_exhausted: queue });
    await api.publish(queue, ...['first', 'second'].map((id) => ({ id, key: 'ann', body: '' })));
    await api.settle(queue, { outcome: 'retry', reason: 'no address', stack: STACK });
  }
  await open('search?text=second');
  await expect(page.getByRole('group', { name: 'park-key #2' })).toContainText(/key ann is parked.*no address/s);
  await expect(page.getByRole('group', { name: 'block #2' })).toContainText(/#1 is parked and blocks.*no address/s);
  await expect(field(page, 'Stack trace')).toHaveText([STACK, STACK]);
});

test('a search follows its pages, and says what it left out', async ({ page, api, open }) => {
  await Promise.all(Array.from({ length: 205 }, (_, n) => api.create(`q${100 + n}`)));
  await api.publish('q100', ...Array(25).fill({ key: 'ann', body: '' }));
  await api.publish('q304', { body: '', headers: { customer: 'ann' } });
  await open('queues');
  await expect(rows(page, 'Queues')).toHaveCount(100);
  await page.keyboard.type('sann\n');
  await expect(page.getByText(/queues after q\d+ are not searched yet/)).toBeVisible();
  await expect(async () => {
    await button(page, 'Search more queues')
      .click({ timeout: 100 })
      .catch(() => {});
    await expect(rows(page, 'Timeline').last()).toContainText('q304', { timeout: 1000 });
  }).toPass();
  await expect(rows(page, 'Timeline')).toHaveCount(21);
  await expect(button(page, 'Search more queues')).toHaveCount(0);
  await page.getByText('left out older messages in 1 subscription').click();
  await link(page, 'search all keys').click();
  await expect(rows(page, 'Messages')).toHaveCount(25);
});

test('messages are searched by id, key, header and time, newest first', async ({ page, api, open, expectedErrors }) => {
  expectedErrors.push(/status of 404.*\/ids\//);
  await api.create('orders');
  for (const n of [1, 2, 3])
    await api.publish('orders', {
      id: `id-${n}`,
      key: `key-${n}`,
      subject: `eu.${n}`,
      headers: { n: `${n}` },
      body: '',
    });
  const found = rows(page, 'Messages');
  await open('queues/orders/messages');
  await expect(found).toHaveText([/#3.*id-3.*key-3.*eu\.3/, /#2/, /#1/]);
  await link(page, 'Oldest first').click();
  await expect(found).toHaveText([/#1/, /#2/, /#3/]);
  await link(page, 'Newest first').click();
  for (const [label, value, expected] of [
    ['Id', 'id-1', [/#1/]],
    ['Id', 'unknown', []],
    ['Key', 'key-2', [/#2/]],
    ['Header: name=value', 'n=3', [/#3/]],
    ['Before', '2020-01-01T00:00', []],
  ] as const) {
    await field(page, label).fill(value);
    await expect(expected.length ? found : page.getByText('Nothing found.')).toHaveText(
      expected.length ? expected : /./,
    );
    await field(page, label).fill('');
    await expect(found).toHaveCount(3);
  }
  await field(page, 'Header: name=value').fill('n');
  await expect(page.getByText('Write the header as name=value.')).toBeVisible();
  const { published_at } = await api.get('queues/orders/messages/2');
  await open(`queues/orders/messages?since=${published_at}`);
  await expect(found).toHaveText([/#3/, /#2/]);
});

test('JSON is found and shown as decoded text, with exact numbers', async ({ page, api, open }) => {
  const body = String.raw`{"to":{"name":"M\u00fcller \u003cb\u003e"},"invoice":"2026\/17","n":1234567890123456789}`;
  await api.create('orders');
  await api.publish('orders', { body });
  await open('search?text=Müller');
  await expect(rows(page, 'Timeline')).toContainText('"Müller <b>"},"invoice":"2026/17","n":1234567890123456789}');
  await link(rows(page, 'Timeline'), 'orders #1').click();
  await expect(dialog(page).getByRole('group', { name: 'Body' })).toContainText('"name": "Müller <b>"');
  await link(page, 'Text').click();
  await expect(dialog(page).getByRole('group', { name: 'Body' })).toHaveText(body);
  await page.keyboard.press('Escape');
  await page.getByLabel('JSON fields').fill('n, to.name');
  await expect(rows(page, 'Messages').locator('.mono')).toHaveText(['1234567890123456789', 'Müller <b>']);
});
