import type { Page } from '@playwright/test';
import { Api, STACK } from './support/api';
import { Worker, type Entry } from './support/runs';
import { AWKWARD, runShown } from './support/shell';
import { button, dialog, expect, expectAccessible, field, link, row, rows, submit, test } from './support/test';

const BIG = '18446744073709551615';
const MARKUP = '<img src=x onerror=alert(1)>';

const heading = (page: Page) => page.getByRole('heading', { level: 1 });
const blockers = (page: Page) => page.getByRole('region', { name: 'What blocks this run' });
const block = (page: Page, name: string) => page.getByRole('group', { name, exact: true });
const overflow = (page: Page) =>
  page.locator('html, dialog').evaluateAll((all) => Math.max(...all.map((it) => it.scrollWidth - it.clientWidth)));

test('workflows count their runs, and list them by state', async ({ page, api, open, cluster, expectedErrors }) => {
  expectedErrors.push(/status of 404.*runs\/o-9/);
  await api.create('orders', { order: 'key' });
  await open('workflows');
  await expect(page.getByText('No workflows here yet')).toBeVisible();

  const worker = new Worker(cluster, api);
  for (const id of ['o-1', 'o-2', 'o-3', 'o-4', 'o-5']) await api.startRun('checkout', id);
  await worker.execute('checkout', [], 'complete', `{"receipt":${BIG}}`);
  await worker.execute('checkout', [], 'fail', `${MARKUP}\0${STACK}`);
  await worker.execute('checkout', [], 'suspend', 'event payment');
  await worker.execute('checkout', [], 'park', 'out of stock');
  await expect(rows(page, 'Workflows').locator('td')).toHaveText(['checkout', ...'10111010']);

  await link(page, 'checkout').click();
  await expect(rows(page, 'Runs')).toHaveText([/o-3.*event payment/, /o-4.*out of stock/, /o-5.*Queued/, /o-2/, /o-1/]);
  await link(page, 'Failed 1').click();
  await expect(rows(page, 'Runs')).toHaveCount(1);
  await link(page, 'o-2').click();
  await expect(page.getByRole('region', { name: 'Error' })).toContainText(MARKUP);
  await expect(block(page, 'Stack trace').first()).toHaveText(STACK);

  await link(page, 'checkout').click();
  await field(page, 'Find a run by its id').fill('o-9');
  await expect(page.getByText('No run has exactly this id')).toBeVisible();
  await field(page, 'Find a run by its id').fill('o-1');
  await link(page, 'o-1').click();
  await expect(block(page, 'Result')).toHaveText(`{ "receipt": ${BIG} }`);
  await expect(page.locator('main').getByRole('button')).toHaveCount(0);
});

test('runs are paged, found and cancelled across partitions', async ({ page, api, open }) => {
  await api.call('PUT', 'workflows/checkout', { partitions: 3, shards: 1 });
  await api.publish('checkout', ...Array.from({ length: 130 }, (_, n) => ({ id: `o-${n}`, key: `k-${n}`, json: n })));
  await open('workflows/checkout?state=queued');
  await expect(link(page, 'Queued 130')).toBeVisible();
  const ids = rows(page, 'Runs').getByRole('link');
  await expect(ids).toHaveCount(100);
  const first = await ids.allTextContents();
  await link(page, 'Next page').click();
  await expect(ids).toHaveCount(30);
  expect(new Set([...first, ...(await ids.allTextContents())]).size).toBe(130);

  const { runs } = await api.get('workflows/checkout/runs?limit=130');
  const { id } = runs.find((it: { partition: number }) => it.partition === 2);
  await field(page, 'Find a run by its id').fill(id);
  await expect(ids).toHaveText([id]);
  await ids.click();
  await expect(blockers(page)).toContainText('The workflow has no worker');
  for (const kind of ['CLI', 'curl'] as const) {
    await button(page, 'Signal').click();
    await field(dialog(page), 'Event').fill(kind);
    await runShown(page, kind);
    await expect(row(page, kind)).toContainText('Unread');
  }
  await button(page, 'Cancel run').click();
  await field(page, 'Force: end it without undoing its steps').check();
  await submit(page, 'Cancel run');
  await expect(rows(page, 'Timeline').last()).toContainText('Cancelled');
});

test('a timeline has values, attempts, signals and links', async ({ page, api, open, cluster }) => {
  await Promise.all([api.create('bank'), api.call('PUT', 'workflows/ship', {})]);
  await api.startRun('eu/checkout', 'o/7', Buffer.from(`{"order":${BIG}}`), 'anna');
  for (const event of ['coupon', 'review'])
    await api.call('POST', `workflows/eu%2Fcheckout/runs/o%2F7/events/${event}`, 1);
  const worker = new Worker(cluster, api);
  const entries: Entry[] = [
    { kind: 'received', name: 'coupon#1', link: 1 },
    { kind: 'step_retry', name: 'reserve#1', attempt: 1, error: `${MARKUP}\0${STACK}`, durationMs: 2000 },
    { kind: 'step_done', name: 'reserve#1', attempt: 2, argument: '"sku-1"', value: BIG },
    { kind: 'step_done', name: 'invoice#1', value: JSON.stringify(`${'x'.repeat(1_000_000)}the end`) },
    { kind: 'called', name: 'bank#1', queue: 'bank', id: 'pay/1' },
    { kind: 'called', name: 'ship#1', queue: 'ship', id: 'parcel/1 я' },
  ];
  await worker.execute('eu/checkout', entries, 'suspend', 'bank#1 on the queue bank');

  await open('workflows/eu%2Fcheckout/o%2F7');
  await expect(block(page, 'Input')).toHaveText(`{ "order": ${BIG} }`);
  await expect(page.getByRole('region', { name: 'Details' })).toContainText(/anna.*bank#1 on the queue bank/);
  await expect(page.getByText('1 unread signal')).toBeVisible();
  await expect(row(page, 'Unread')).toContainText('review');
  await expect(row(page, 'reserve#1')).toContainText([
    `attempt 1 ${MARKUP} retry after 2s`,
    `("sku-1") attempt 2 ${BIG}`,
  ]);
  await row(page, 'Attempt failed').locator('summary').click();
  await expect(block(page, 'Stack trace')).toHaveText(STACK);
  await expect(blockers(page)).toContainText('ship#1 is ready in ship, which has no consumer');
  await expectAccessible(page, 'a timeline');
  await row(page, 'invoice#1').locator('summary').click();
  await expect(block(page, 'Value of entry 6')).toContainText('x…');
  await button(page, 'Show all').click();
  await expect(block(page, 'Value of entry 6')).toContainText('the end');

  await link(page, 'child parcel/1 я of ship').click();
  await expect(heading(page)).toHaveText('parcel/1 я');
  await link(page, 'eu/checkout/o/7').click();
  await link(page, 'message in bank').click();
  await expect(block(page, 'Status of pay/1')).toContainText('Ready');
  await page.goBack();
  await page.setViewportSize({ width: 390, height: 800 });
  for (const action of ['Signal', 'Resume', 'Cancel run']) {
    await button(page, action).click();
    await expect(dialog(page)).toContainText('quorate workflow');
    expect(await overflow(page), action).toBe(0);
    await expectAccessible(page, action);
    await page.keyboard.press('Escape');
  }
});

test('a long timeline pages, and a run says what blocks it', async ({ page, api, open, cluster, expectedErrors }) => {
  // A lookup may meet the purge.
  expectedErrors.push(/status of 404.*ids\/pay-1/);
  await api.create('bank');
  for (const id of ['o-1', 'o-2']) await api.startRun('checkout', id, 'socks', 'anna');
  const steps = Array.from({ length: 1100 }, (_, n): Entry => ({ kind: 'step_done', name: `pack#${n + 1}` }));
  const call: Entry = { kind: 'called', name: 'bank#1', queue: 'bank', id: 'pay-1' };
  await new Worker(cluster, api).execute('checkout', [...steps, call], 'suspend', 'bank#1 on the queue bank');
  await api.park('bank', 'card declined');

  await open('workflows/checkout/o-2');
  await expect(blockers(page)).toContainText('An earlier run holds its key');
  await link(blockers(page), 'o-1').click();
  await expect(blockers(page)).toContainText('bank#1 is parked in bank. card declined');
  await expect(rows(page, 'Timeline')).toHaveCount(100);
  await link(page, 'Next page').click();
  await expect(rows(page, 'Timeline').first()).toContainText('pack#100');
  await field(page, 'From entry number').fill('1100');
  await expect(rows(page, 'Timeline')).toHaveText([/pack#1100/, /bank#1/]);
  await expect(block(page, 'Input')).toHaveText('"socks"');

  await link(page, 'Show message').click();
  await expect(block(page, 'Status of pay-1')).toContainText('card declined');
  await page.goBack();
  await api.call('POST', 'queues/bank/purge');
  await expect(blockers(page)).toContainText('The message of bank#1 is missing from bank');
});

test('actions and their commands work with any name and id', async ({ page, api, open, cluster }) => {
  const [workflow, id] = [`a/b ${AWKWARD}`, `${AWKWARD} a/../b %2F #?&+`];
  const path = `workflows/${encodeURIComponent(workflow)}/runs/${encodeURIComponent(id)}`;
  const worker = new Worker(cluster, api);
  await api.startRun(workflow, id);
  await worker.execute(workflow, [{ kind: 'waiting', name: 'paid/я#1' }], 'suspend', 'event paid/я');
  await open('workflows');
  await link(page, workflow).click();
  await link(page, id).click();
  await expect(heading(page)).toHaveText(id);

  await button(page, 'Signal').click();
  await expect(field(dialog(page), 'Event')).toHaveValue('paid/я');
  await field(page, 'Value as JSON').fill('yes');
  await expect(button(dialog(page), 'Signal')).toBeDisabled();
  await submit(page, 'Signal', { 'Value as JSON': BIG, 'Signal id': 'once' });
  await expect(row(page, 'Unread')).toContainText(BIG);
  await button(page, 'Signal').click();
  await submit(page, 'Signal', { Event: 'paid/я', 'Signal id': 'once' });
  await expect(page.getByRole('status')).toContainText('already has a signal with this id');

  for (const kind of ['CLI', 'curl', 'console'] as const) {
    const confirm = (verb: string) => (kind === 'console' ? submit(page, verb) : runShown(page, kind));
    await button(page, 'Signal').click();
    await field(dialog(page), 'Event').fill(`${kind} ${AWKWARD}`);
    await field(page, 'Value as JSON').fill(`-${BIG}`);
    await confirm('Signal');
    await expect(row(page, `${kind} ${AWKWARD}`)).toContainText(`-${BIG}`);

    await worker.execute(workflow, [], 'park', `before ${kind}`);
    await expect(page.getByRole('region', { name: 'Error' })).toContainText(`before ${kind}`);
    await button(page, 'Resume').click();
    await field(page, 'Accept that recorded steps now get other arguments').check();
    await expect(dialog(page)).toContainText(/--ignore-arguments.*ignore_arguments=true/s);
    await confirm('Resume');
    expect((await api.get(path)).state).toBe('queued');
  }

  await button(page, 'Cancel run').click();
  await submit(page, 'Cancel run');
  await expect(page.getByText('Being cancelled')).toBeVisible();
  await button(page, 'Cancel run').click();
  await field(page, 'Force: end it without undoing its steps').check();
  await runShown(page);
  expect((await api.get(path)).state).toBe('cancelled');
  await expect(button(page, 'Cancel run')).toHaveCount(0);
});

test('a workflow’s queue links to its runs, and offers nothing that it refuses', async ({ page, api, open }) => {
  await api.call('PUT', 'workflows/checkout', { journal_entries: 5000 });
  await api.create('orders');
  for (const [queue, count] of Object.entries({ orders: 1, checkout: 0 })) {
    await open(`queues/${queue}/settings`);
    await expect(page.getByRole('region', { name: queue })).toBeVisible();
    await expect(page.getByRole('button', { name: /^Purge/ })).toHaveCount(count);
    await expect(page.getByRole('button', { name: /subscription/i })).toHaveCount(count);
    await expect(page.getByText('Time to live')).toHaveCount(count);
    await expect(link(page, 'Runs')).toHaveCount(1 - count);
  }
  await button(page, 'Edit').last().click();
  await dialog(page).getByLabel(/runs/).fill('2d');
  await submit(page, 'Save');
  const { settings } = await api.get('queues/checkout');
  expect(settings).toMatchObject({ workflow: true, keep_runs_ms: 172_800_000, journal_entries: 5000 });
  await link(page, 'Runs').click();
  await expect(field(page, 'Find a run by its id')).toBeVisible();
});

test('each button needs its permission', async ({ page, ownCluster, expectedErrors }) => {
  expectedErrors.push(/status of 40[13]/);
  const password = 'a long password';
  const api = new Api(ownCluster.url());
  for (const workflow of ['checkout', 'refund']) await api.startRun(workflow, 'o-1');
  await new Worker(ownCluster, api).execute('checkout', [], 'park', 'out of stock');
  const grants = [{ namespace: '*', pattern: '*', permissions: ['admin'] }];
  await api.call('PUT', 'users/admin', { password, grants });
  const admin = new Api(api.url, 'default', { Authorization: `Basic ${btoa(`admin:${password}`)}` });
  const grant = (pattern: string, permission: string) => ({ namespace: 'default', pattern, permissions: [permission] });
  await admin.call('PUT', 'users/anna', { password, grants: [grant('check*', 'peek'), grant('refund', 'publish')] });

  await page.goto(`${api.url}#/workflows`);
  await field(page, 'User').fill('anna');
  await field(page, 'Password').fill(password);
  await button(page, 'Log in').click();
  await expect(row(page, 'refund')).toContainText('You do not have permission');
  await link(page, 'checkout').click();
  await link(page, 'o-1').click();
  await expect(rows(page, 'Timeline')).toHaveCount(1);
  const buttons = page.locator('main').getByRole('button');
  await expect(buttons).toHaveCount(0);

  const shown = [];
  for (const [permission, name] of Object.entries({ publish: 'Signal', redrive: 'Resume', manage: 'Cancel run' })) {
    await admin.call('PATCH', 'users/anna', { grant: [grant('checkout', permission)] });
    await page.reload();
    shown.push(name);
    await expect(buttons).toHaveText(shown);
  }
});
