// The commands that the console shows are run by a shell, against the tests' cluster.
import { AWKWARD, runShown } from './support/shell';
import { button, dialog, expect, field, link, row, submit, test } from './support/test';

test('publishing keeps text as text', async ({ page, api, open }) => {
  const body = `${AWKWARD}\n\x1b[2J`;
  await api.create('text');
  await open('publish?queue=text');
  await field(page, 'Key').fill(AWKWARD);
  await field(page, 'Body').fill(body);
  await field(page, 'Time to live').fill('2h');
  await runShown(page, 'CLI');
  await runShown(page, 'curl');
  const message = { key: AWKWARD, body, ttl_ms: 7_200_000 };
  expect((await api.get('queues/text/messages')).messages).toMatchObject([message, message]);
});

test('settings mean the same to the CLI and to curl', async ({ page, api, open }) => {
  const values = {
    Lease: '90s',
    'Maximum attempts': '3',
    'First retry after': '2s',
    'Maximum size': '1GiB',
    'Retain for': '7d',
    Routes: 'a.> b.*',
    'Forward expired to': 'dead',
  };
  await api.create('dead');
  for (const kind of ['CLI', 'curl'] as const) {
    await open('queues?create=1');
    await page.getByText('More settings').click();
    for (const [label, value] of Object.entries({ Name: kind, ...values }))
      await field(dialog(page), label).fill(value);
    await field(page, 'Priorities').check();
    await runShown(page, kind);
    await expect(page.getByRole('dialog')).toHaveCount(0);

    await open(`queues/${kind}/settings`);
    await button(page, 'Edit').first().click();
    for (const label of ['Lease', 'Maximum attempts', 'Forward expired to']) await field(page, label).fill('');
    await field(page, 'Subject filter').fill('a.b');
    await runShown(page, kind);
    await button(page, 'Edit').last().click();
    for (const label of ['Routes', 'Maximum size']) await field(page, label).fill('');
    await field(page, 'Priorities').uncheck();
    await runShown(page, kind);
    await button(page, 'Edit').nth(1).click();
    for (const [label, value] of Object.entries({
      'Rate limit, messages': '100',
      'Rate period': '1m',
      'Keep statuses for': '1d',
    }))
      await field(page, label).fill(value);
    await runShown(page, kind);
  }
  expect((await api.get('queues/CLI')).settings).toEqual((await api.get('queues/curl')).settings);
  expect((await api.sub('CLI')).settings).toEqual((await api.sub('curl')).settings);
  expect((await api.sub('CLI')).options).toEqual({ ...(await api.sub('curl')).options, rate: 100 });
  expect((await api.sub('CLI')).settings).toMatchObject({ lease_ms: 30_000, backoff_first_ms: 2000 });
});

test('actions on messages, keys and schedules work from a shell', async ({ page, api, open }) => {
  await api.stuckOrder(AWKWARD);
  await api.publish('orders', { body: 'later', delay_ms: 3_600_000 });
  await open('queues/orders');
  await button(page, 'Redrive key').click();
  await runShown(page);
  await button(page, 'Pause').click();
  await runShown(page);
  await open('queues/orders/delayed');
  await button(page, 'Due now').click();
  await runShown(page);
  await expect.poll(() => api.sub('orders')).toMatchObject({ paused: true, stats: { ready: 4 } });

  await api.publish('orders', { id: AWKWARD, body: '' });
  await open(`search?text=${encodeURIComponent(AWKWARD)}`);
  await button(page, 'Cancel message').click();
  await runShown(page);
  expect(await api.stats('orders')).toMatchObject({ ready: 4 });

  await open('kv');
  await button(page, 'Add key').click();
  for (const label of ['Key', 'Value']) await field(page, label).fill(AWKWARD);
  await runShown(page);
  expect((await api.get('kv')).entries).toMatchObject([{ key: AWKWARD, value: AWKWARD }]);

  await open('schedules');
  await button(page, 'Create schedule').click();
  for (const [label, value] of Object.entries({ Name: 'daily', Queue: 'orders', 'Cron expression': '0 3 * * *' }))
    await field(page, label).fill(value);
  await runShown(page);
  await expect(row(page, 'daily')).toContainText('0 3 * * *');

  await open('api?contains=GET /v1/cluster');
  await page.locator('summary').first().click();
  expect(JSON.parse(await runShown(page, 'curl')).members).toHaveLength(3);
});

test('any queue name works in forms, links and commands', async ({ page, api, open }) => {
  const name = `${AWKWARD} a/../b:1  %2F 5% #?&+ [1-2] <b>${'x'.repeat(150)}`;
  const segment = encodeURIComponent(name);
  await page.setViewportSize({ width: 390, height: 800 });
  await open('queues?create=1');
  await field(dialog(page), 'Name').fill('..');
  await expect(page.locator('input:invalid')).toHaveCount(1);
  await page.getByText('More settings').click();
  await field(page, 'Priorities').check();
  await submit(page, 'Create', { Name: name });
  await expect(page.getByRole('heading', { level: 1 })).toHaveText(name);

  await link(page.locator('main'), 'Publish').click();
  await field(page, 'Body').fill('hello');
  await field(page, 'Priority').fill('128');
  await expect(page.locator('input:invalid')).toHaveCount(1);
  await field(page, 'Priority').fill('127');
  await expect(page.locator('input:invalid')).toHaveCount(0);
  await runShown(page, 'CLI');
  await runShown(page, 'curl');
  await api.park(segment, 'declined');

  await open('');
  await link(page, name).click();
  await button(page, 'Redrive all').click();
  await runShown(page);
  await expect.poll(() => api.stats(segment)).toMatchObject({ ready: 2 });
  await open(`queues/${segment}/messages?message=2`);
  await page.locator('a[href*="like="]').click();
  await expect(field(page, 'Priority')).toHaveValue('127');
  await expect(field(page, 'Queue')).toHaveValue(name);

  await open('queues');
  await link(page, name).click();
  for (const view of ['live', 'parked', 'delayed', 'consumers', 'options', 'settings']) {
    await page.locator(`main nav.line a[href*="/${view}?"]`).click();
    await expect(page.locator(`nav.line [aria-current][href*="/${view}?"]`)).toBeVisible();
    await expect(page.locator('[aria-busy]')).toHaveCount(0);
  }
  await button(page, 'Delete queue').click();
  await dialog(page).getByRole('textbox').fill(name);
  for (const box of await page.locator('html, dialog').all())
    expect(await box.evaluate((it) => it.scrollWidth - it.clientWidth)).toBe(0);
  await submit(page, 'Delete queue');
  expect((await api.get('queues')).queues).toEqual([]);
});
