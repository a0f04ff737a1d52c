import { readFileSync } from 'node:fs';
import { button, dialog, expect, field, link, row, rows, submit, test } from './support/test';

test('messages are published, searched and followed', async ({ page, api, open }) => {
  await api.create('events');
  await open('publish?queue=events');
  await field(page, 'Key').fill('ключ');
  await field(page, 'Body').fill('first event');
  await button(page, 'Add header').click();
  await field(page, 'Header').fill('source');
  await field(page, 'Value').fill('shop');
  for (const position of [1, 2]) {
    const request = page.waitForRequest((it) => it.method() === 'POST');
    await button(page, 'Publish').click();
    expect((await request).headers()).toHaveProperty('idempotency-key');
    await expect(link(page, `Message #${position}`)).toBeVisible();
  }
  expect(await api.get('queues/events/messages/2')).toMatchObject({
    key: 'ключ',
    body: 'first event',
    headers: { source: 'shop' },
  });

  await api.publish('events', { body: 'a needle' });
  await api.receive('events');
  await open('queues/events/messages');
  await expect(rows(page, 'Messages')).toHaveCount(3);
  await field(page, 'Body contains').fill('needle');
  await expect(rows(page, 'Messages')).toHaveText([/#3/]);
  await open('queues/events/messages?state=leased');
  await expect(rows(page, 'Messages')).toHaveText([/#1.*worker-1/]);
  await open('consumers');
  await expect(row(page, 'worker-1')).toContainText('events / default');

  await open('queues/events/live');
  await expect(page.getByText('Following', { exact: true })).toBeVisible();
  await api.publish('events', { body: 'older' }, { body: 'newer' });
  await expect(rows(page, 'Live')).toHaveText([/newer/, /older/]);
  expect(await api.stats('events')).toMatchObject({ ready: 4, leased: 1 });
});

test('awkward bodies are shown harmlessly and exactly', async ({ page, api, open }) => {
  const script = '<script>alert(1)</script><img src=x onerror=alert(2)>';
  const escapes = `${script}\x1b[31m\r\n\u202eabc`;
  await api.create('odd');
  await api.publish(
    'odd',
    { body: '{"2":9007199254740993,"1":1.10,"1":1e400}' },
    { body: escapes, key: escapes, headers: { note: escapes } },
    { body_base64: '/wAB', key_base64: '/w==' },
  );
  await api.park('odd', 'x', escapes);
  const body = dialog(page).getByRole('group', { name: 'Body' });

  await open('queues/odd/messages?message=1');
  await expect.poll(() => body.textContent()).toBe('{\n  "2": 9007199254740993,\n  "1": 1.10,\n  "1": 1e400\n}');

  await open('queues/odd/messages?message=2');
  await expect.poll(() => body.textContent()).toBe(`${script}␛[31m␍\n⟨U+202E⟩abc`);
  const text = await page.locator('main').textContent();
  for (const hidden of ['\x1b', '\u202e']) expect(text).not.toContain(hidden);
  await expect(page.locator('main script, main img')).toHaveCount(0);

  await open('queues/odd/messages?message=3');
  await expect(body).toContainText('00000000 ff 00 01');
  await link(dialog(page), '0xff').click();
  await expect(rows(page, 'Messages')).toHaveText([/#3/]);

  for (const [original, copy] of [
    [1, 4],
    [2, 5],
    [3, 6],
  ] as const) {
    await open(`queues/odd/messages?message=${original}`);
    await link(page, 'Publish like this').click();
    await button(page, 'Publish').click();
    await expect(link(page, `Message #${copy}`)).toBeVisible();
    const [first, second] = [
      await api.get(`queues/odd/messages/${original}`),
      await api.get(`queues/odd/messages/${copy}`),
    ];
    for (const name of ['body', 'body_base64', 'key', 'key_base64', 'headers'])
      expect(second[name]).toEqual(first[name]);
  }
});

test('a body of 16 MiB is cut, paged and downloaded exactly', async ({ page, api, open }) => {
  const big = Buffer.alloc(16 * 1024 * 1024, 'abcdefghijklmnopqrstuvwxyz');
  big.write('THE END', big.length - 7);
  await api.create('big');
  await api.call('POST', 'queues/big/messages', big, { 'Content-Type': 'text/plain' });
  await open('queues/big/messages');
  await expect(rows(page, 'Messages')).toContainText('xyzabcd…');
  await link(page, '#1').click();
  await expect(dialog(page)).toContainText('first 64 KiB of 16 MiB');
  await button(page, 'Page through it').click();
  await field(page, 'Page, of 256').fill('256');
  await expect(dialog(page).getByRole('group', { name: 'Body' })).toContainText('THE END');
  const download = page.waitForEvent('download');
  await button(page, 'Download').click();
  expect(readFileSync(await (await download).path()).equals(big)).toBe(true);

  await link(page, 'Publish like this').click();
  await button(page, 'Publish').click();
  await expect(link(page, 'Message #2')).toBeVisible({ timeout: 60_000 });
  expect((await api.body('big', 2)).equals(big)).toBe(true);
});

test('delayed messages are rescheduled, made due and cancelled', async ({ page, api, open }) => {
  await api.create('later');
  await api.publish('later', ...['one', 'two', 'three'].map((body) => ({ body, delay_ms: 3_600_000 })));
  await open('queues/later/delayed');
  await button(row(page, '#1'), 'Due now').click();
  await submit(page, 'Due now');
  await button(row(page, '#2'), 'Cancel message').click();
  await submit(page, 'Cancel message');
  const local = `${new Date().getFullYear() + 2}-01-02T03:04`;
  await button(row(page, '#3'), 'Reschedule').click();
  await submit(page, 'Reschedule', { 'Due at, in your time zone': local });
  await expect.poll(() => api.stats('later')).toMatchObject({ ready: 1, delayed: 1 });
  expect((await api.get('queues/later/messages/3')).subscriptions[0].due_at).toBe(new Date(local).toISOString());
});

test('schedules are created and deleted', async ({ page, api, open }) => {
  await api.create('reports');
  await open('schedules');
  await button(page, 'Create schedule').click();
  await submit(page, 'Create', { Name: 'nightly', Queue: 'reports', 'Cron expression': '0 3 * * *', Body: 'run' });
  expect((await api.get('schedules')).schedules).toMatchObject([{ name: 'nightly', message: { body: 'run' } }]);
  await button(row(page, 'nightly'), 'Delete').click();
  await submit(page, 'Delete');
  expect((await api.get('schedules')).schedules).toEqual([]);
});

test('schedules are edited, paused, resumed and run now', async ({ page, api, open }) => {
  const message = {
    body_base64: '/wAB',
    key: 'k',
    subject: 'a.b',
    headers: { n: ['1', '2'] },
    ttl_ms: 90_000,
    delay_ms: 1,
  };
  const stored = async () => (await api.get('schedules')).schedules[0];
  await api.create('reports');
  await api.call('PUT', 'schedules/yearly', { queue: 'reports', cron: '0 3 1 7 *', time_zone: 'Asia/Tokyo', message });
  await open('schedules');
  await button(page, 'Pause').click();
  await submit(page, 'Pause');
  await expect(row(page, 'yearly')).toContainText('Paused');
  await button(page, 'Edit').click();
  await submit(page, 'Save', { 'Cron expression': '0 4 1 7 *' });
  expect(await stored()).toMatchObject({ cron: '0 4 1 7 *', time_zone: 'Asia/Tokyo', paused: true, message });
  await button(page, 'Resume').click();
  await submit(page, 'Resume');
  expect(await stored()).toMatchObject({ paused: false, next_at: expect.any(String) });
  await button(page, 'Run now').click();
  await submit(page, 'Run now');
  expect((await api.get('queues/reports/messages')).messages).toMatchObject([message]);
});

test('keys are listed by prefix, edited under their version and deleted', async ({
  page,
  api,
  open,
  expectedErrors,
}) => {
  expectedErrors.push(/status of (409|412)/);
  await api.call('PUT', 'kv/other', 0);
  await open('kv');
  await button(page, 'Add key').click();
  await submit(page, 'Save', { Key: 'stock/a', Value: '1', 'Time to live': '1h' });
  await field(page, 'Key prefix').fill('stock/');
  await expect(rows(page, 'Key-value store')).toHaveText([/stock\/a/]);
  await button(page, 'Edit').click();
  await submit(page, 'Save', { Value: 'two' });
  expect(await api.get('kv/stock/a')).toMatchObject({ value: 'two', expires_at: expect.any(String) });

  await expect(row(page, 'two')).toBeVisible();
  await button(page, 'Edit').click();
  await api.call('PUT', 'kv/stock/a', 'theirs');
  await button(page, 'Save').click();
  await expect(dialog(page)).toContainText('Someone else changed this');
  await button(page, 'Cancel').click();
  await button(row(page, 'theirs'), 'Delete').click();
  await submit(page, 'Delete');
  expect((await api.get('kv')).entries).toMatchObject([{ key: 'other' }]);
});
