import { button, dialog, expect, field, link, row, rows, submit, test } from './support/test';

test('a new user finds out why an order is stuck, and cures it', async ({ page, api, open }) => {
  await open('');
  await expect(page.getByText('No queues here yet')).toBeVisible();
  await api.stuckOrder();

  await link(page, 'See why').click();
  const why = page.getByRole('region', { name: 'Delivery status' });
  await expect(why).toContainText('Key order-1042 is stuck');
  await expect(why).toContainText('card declined');
  await button(why, 'Redrive key').click();
  await expect(dialog(page)).toContainText('3 messages match');
  await submit(page, 'Redrive');

  await expect(why).not.toContainText('order-1042 is stuck');
  expect(await api.stats('orders')).toMatchObject({ parked: 0, ready: 3 });
  expect(await api.receive('orders')).toMatchObject([{ position: 1, attempt: 1 }]);
});

test('a parked key that nothing waits behind is explained and freed', async ({ page, api, open }) => {
  await api.create('orders', { order: 'key', max_attempts: 1, on_exhausted: 'park-key' });
  await api.publish('orders', { key: 'order-7', body: 'paid' });
  await api.park('orders', 'card declined');
  await open('queues/orders/parked');
  const why = page.getByRole('region', { name: 'Delivery status' });
  await expect(why).toContainText(/Message #1\s.*card declined/s);
  await expect(why).toContainText('order-7');

  await button(rows(page, 'Messages'), 'Discard').click();
  await submit(page, 'Discard');
  await expect(why).toContainText('1 key is parked');
  await button(why, 'Redrive all').click();
  await submit(page, 'Redrive');
  await api.publish('orders', { key: 'order-7', body: 'packed' });
  expect(await api.stats('orders')).toMatchObject({ ready: 1, parked: 0 });
});

test('a blocked queue and a paused one are cured from the bar', async ({ page, api, open }) => {
  await api.create('ledger', { order: 'total', max_attempts: 1, on_exhausted: 'block' });
  await api.publish('ledger', { body: 'a' }, { body: 'b' });
  const [held] = await api.receive('ledger');
  await api.call('POST', 'queues/ledger/settle', [{ lease: held?.lease, outcome: 'retry', reason: 'no such account' }]);
  await open('queues/ledger');
  const why = page.getByRole('region', { name: 'Delivery status' });
  await expect(why).toContainText('Message #1 is parked and blocks 1 message');
  await button(why, 'Redrive').click();
  await submit(page, 'Redrive');

  await button(page, 'Pause').click();
  await submit(page, 'Pause');
  expect(await api.sub('ledger')).toMatchObject({ paused: true, stats: { parked: 0 } });
  await button(why, 'Resume').click();
  await submit(page, 'Resume');
  expect((await api.sub('ledger')).paused).toBe(false);
});

test('queues are paged, filtered and sorted, in one namespace', async ({ page, api, open }) => {
  await Promise.all(Array.from({ length: 105 }, (_, n) => api.create(`q${100 + n}`)));
  await api.publish('q204', { body: 'x' });
  await open('queues');
  await expect(rows(page, 'Queues')).toHaveCount(100);
  await link(page, 'Next page').click();
  await expect(rows(page, 'Queues')).toHaveCount(5);
  await link(page, 'Ready').click();
  await expect(rows(page, 'Queues').first()).toContainText('q204');
  await field(page, 'Filter by name').fill('q15');
  await expect(rows(page, 'Queues')).toHaveCount(10);
  await page.reload();
  await expect(field(page, 'Filter by name')).toHaveValue('q15');
  await expect(rows(page, 'Queues')).toHaveCount(10);
  await field(page, 'Namespace').selectOption('default');
  await expect(page.getByText('No queues here yet')).toBeVisible();
});

test('a queue is created, edited under its revision, purged and deleted', async ({
  page,
  api,
  open,
  expectedErrors,
}) => {
  // A poll can meet the deleted queue or subscription.
  expectedErrors.push(/status of 412/, /status of 404.*\/v1\/queues\/jobs/);
  await open('');
  await link(page, 'Create your first queue').click();
  await field(page, 'Order').selectOption('key');
  await submit(page, 'Create', { Name: 'jobs', 'Maximum attempts': '4' });
  expect((await api.sub('jobs')).settings).toMatchObject({ order: 'key', max_attempts: 4 });

  await link(page, 'Settings').click();
  await button(page.getByRole('region', { name: 'Subscription default' }), 'Edit').click();
  await submit(page, 'Save', { Lease: '2m', 'Maximum attempts': '' });
  expect((await api.sub('jobs')).settings).toMatchObject({ order: 'key', lease_ms: 120_000 });

  const card = page.getByRole('region', { name: 'Queue jobs' });
  await button(card, 'Edit').click();
  await api.call('PUT', 'queues/jobs', { max_length: 77 }, { 'If-Match': '*' });
  await expect(card.locator('dl')).toContainText('77');
  await field(page, 'Time to live').fill('1h');
  await button(page, 'Save').click();
  await expect(dialog(page)).toContainText('Someone else changed this');
  await button(page, 'Cancel').click();
  await button(card, 'Edit').click();
  await submit(page, 'Save', { 'Time to live': '1h' });
  expect((await api.get('queues/jobs')).settings).toMatchObject({ max_length: 77, ttl_ms: 3_600_000 });

  await button(page, 'Add subscription').click();
  await submit(page, 'Create', { Name: 'copy' });
  await link(page, 'Settings').click();
  await button(page, 'Delete subscription').click();
  await submit(page, 'Delete subscription', { 'Type copy to confirm': 'copy' });
  expect((await api.get('queues/jobs')).subscriptions).toHaveLength(1);

  await api.publish('jobs', { body: 'a' }, { body: 'b' });
  await link(page, 'Settings').click();
  await expect(link(page, 'default 2')).toBeVisible();
  await button(page, 'Purge queue').click();
  await expect(dialog(page)).toContainText('2 unfinished messages');
  await expect(button(dialog(page), 'Purge queue')).toBeDisabled();
  await submit(page, 'Purge queue', { 'Type jobs to confirm': 'jobs' });
  expect((await api.stats('jobs')).length).toBe(0);

  await button(page, 'Delete queue').click();
  await submit(page, 'Delete queue', { 'Type jobs to confirm': 'jobs' });
  expect((await api.get('queues')).queues).toEqual([]);
});

test('parked messages are redriven and discarded by kind, and by key', async ({ page, api, open }) => {
  await api.create('mail');
  await api.publish('mail', ...Array.from({ length: 5 }, (_, n) => ({ body: `mail ${n}`, key: `to-${n}` })));
  await api.park('mail', 'order 17: timeout', 'order 18: timeout', 'bounced', 'spam', 'spam');
  await open('queues/mail/parked');
  const reasons = page.getByRole('table', { name: 'By kind' });
  await link(reasons, 'order …: timeout').click();
  await expect(rows(page, 'Messages')).toHaveText([/order 17/, /order 18/]);
  await link(page, 'All kinds').click();
  await button(row(reasons, 'timeout'), 'Redrive').click();
  await expect(dialog(page)).toContainText('2 messages match');
  expect((await api.stats('mail')).parked).toBe(5);
  await submit(page, 'Redrive');
  await button(row(reasons, 'bounced'), 'Discard').click();
  await submit(page, 'Discard');
  expect(await api.sub('mail')).toMatchObject({ discarded: 1, stats: { ready: 2, parked: 2 } });

  await link(rows(page, 'Messages'), 'to-3').click();
  await expect(rows(page, 'Messages')).toHaveCount(1);
  await button(page, 'Redrive key').click();
  await submit(page, 'Redrive');
  expect(await api.stats('mail')).toMatchObject({ ready: 3, parked: 1 });
});

test('selected parked messages are redriven and discarded', async ({ page, api, open }) => {
  await api.create('mail');
  await api.publish('mail', ...Array(5).fill({ body: '' }));
  await api.park('mail', ...Array(5).fill('bounced'));
  await open('queues/mail/parked');
  const selection = page.getByRole('group', { name: 'Selected messages' });
  for (const position of [2, 4]) await field(page, `Select #${position}`).check();
  await button(selection, 'Redrive').click();
  await expect(dialog(page)).toContainText('2 messages match');
  await submit(page, 'Redrive');
  await expect(rows(page, 'Messages')).toHaveText([/#1/, /#3/, /#5/]);
  await expect(selection).toHaveCount(0);

  await field(page, 'Select all on this page').check();
  await field(page, 'Select #3').uncheck();
  await button(selection, 'Discard').click();
  await submit(page, 'Discard');
  await expect(rows(page, 'Messages')).toHaveText([/#3/]);
  expect(await api.sub('mail')).toMatchObject({ discarded: 2, stats: { ready: 2, parked: 1 } });
});

test('a selection by kind covers more than one scan', async ({ page, api, open }) => {
  await api.create('deep');
  await api.publish('deep', { body: 'first' });
  await api.park('deep', 'broken');
  for (let batch = 0; batch < 21; batch += 1)
    await api.publish('deep', ...Array(1000).fill({ body: '.', delay_ms: 3_600_000 }));
  await api.publish('deep', { body: 'last' });
  await api.park('deep', 'broken');
  await open('queues/deep/messages?contains=last&order=oldest');
  await expect(link(page, '#21002')).toBeVisible();
  await open('queues/deep/parked');
  await button(rows(page, 'By kind'), 'Redrive').click();
  await expect(dialog(page)).toContainText('2 messages match');
  await submit(page, 'Redrive');
  expect(await api.stats('deep')).toMatchObject({ ready: 2, parked: 0 });
});
