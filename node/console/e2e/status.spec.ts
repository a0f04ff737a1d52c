import { STACK } from './support/api';
import { button, dialog, expect, field, link, row, rows, submit, test } from './support/test';

test('a status shows progress, then the exact result', async ({ page, api, open }) => {
  await api.create('exports');
  await api.setOptions('exports', { keep_status_ms: 600_000 });
  await api.publish('exports', { id: 'eu/7', body: '' });
  const lease = await api.settle('exports', { outcome: 'extend', progress: { rows: 40 } });
  await open('queues/exports/messages?id=eu/7');
  const status = page.getByRole('group', { name: 'Status of eu/7' });
  await expect(status).toContainText(/Leased.*worker-1/s);
  await expect(field(status, 'Progress')).toContainText('"rows": 40');

  const result = String.raw`{"total":12345678901234567891,"by":"M\u00fcller"}`;
  await api.call('POST', 'queues/exports/settle', Buffer.from(`[{"lease":"${lease}","result":${result}}]`));
  const shown = '{ "total": 12345678901234567891, "by": "Müller" }';
  await expect(field(status, 'Result')).toHaveText(shown);
  await expect(button(status, 'Cancel message')).toHaveCount(0);
  await open('search?text=eu/7');
  await expect(field(page.getByRole('group', { name: 'exports #1' }), 'Result')).toHaveText(shown);
});

test('a parked message opens with its failures, and is cancelled', async ({ page, api, open, expectedErrors }) => {
  expectedErrors.push(/status of 404.*\/messages\/1/);
  await api.create('mail');
  await api.setOptions('mail', { keep_status_ms: 600_000 });
  await api.publish('mail', { id: 'm1', json: Array(200).fill('line') });
  await api.settle('mail', { outcome: 'retry', delay_ms: 1, reason: 'timeout' });
  await api.settle('mail', { outcome: 'park', reason: 'bounced', stack: STACK });
  await open('queues/mail/parked?message=1');
  const failures = field(dialog(page), 'Failures');
  await expect(failures.getByRole('listitem')).toHaveText([/bounced.*in <module>/s, /timeout/]);
  await expect(failures).toBeInViewport({ ratio: 1 });
  await button(dialog(page), 'Cancel message').click();
  await button(page.getByRole('dialog', { name: 'Cancel m1' }), 'Cancel message').click();
  await expect(page.getByRole('status')).toHaveText('Done.');
  await open('search?text=m1');
  await expect(rows(page, 'Timeline')).toHaveText([/Cancelled/]);
});

test('limits are edited, shown and explained', async ({ page, api, open }) => {
  await api.create('calls');
  await open('queues/calls/settings');
  const edit = button(page.getByRole('region', { name: 'Limits and statuses' }), 'Edit');
  await edit.click();
  await submit(page, 'Save', {
    'Rate limit, messages': '1',
    'Rate period': '1h',
    'Limit each value of header': 'tenant',
    'Keep statuses for': '7d',
  });
  const kept = { limit_per: 'tenant', keep_status_ms: 604_800_000 };
  expect((await api.sub('calls')).options).toMatchObject({ rate: 1, rate_period_ms: 3_600_000, ...kept });
  await expect(page.getByText('1 per 1h for each tenant')).toBeVisible();

  await api.publish('calls', ...Array(3).fill({ body: '', headers: { tenant: 'acme' } }));
  await api.receive('calls', 3);
  const why = page.getByRole('region', { name: 'Delivery status' });
  await expect(why.locator('strong')).toHaveText(/The rate limit is reached for tenant “acme”.*2 messages wait/);
  await expect(link(why, 'Key history')).toHaveCount(0);

  await edit.click();
  await submit(page, 'Save', { 'Maximum concurrency': '1', 'Rate limit, messages': '' });
  expect((await api.sub('calls')).options).toMatchObject({ rate: 0, burst: 0, max_concurrency: 1, ...kept });
  await expect(why.locator('strong')).toContainText('The limit of 1 message at a time is reached for tenant “acme”');
});

test('the queue list counts delayed and retrying messages', async ({ page, api, open }) => {
  await api.create('jobs');
  await api.publish('jobs', { body: '' }, ...Array(29).fill({ body: '', delay_ms: 3_600_000 }));
  await api.settle('jobs', { outcome: 'retry', delay_ms: 3_600_000 });
  await open('queues');
  await expect(page.getByRole('columnheader')).toContainText(['Ready', 'Leased', 'Delayed', 'Retrying', 'Parked']);
  await expect(row(page, 'jobs')).toHaveText(/none\s*0\s*0\s*29\s*1\s*0/);
});

test('the bar leads with many parked messages, not with a key that blocks one', async ({ page, api, open }) => {
  await api.create('orders', { order: 'key', max_attempts: 1, on_exhausted: 'park-key' });
  await api.publish('orders', ...[...'abcdefgha'].map((key) => ({ key, body: '' })));
  await api.park('orders', ...Array(8).fill('declined'));
  await open('queues/orders');
  await expect(page.getByRole('region', { name: 'Delivery status' }).locator('strong')).toHaveText(
    '9 messages are parked.',
  );
});
