import type { Page } from '@playwright/test';
import { Api } from './support/api';
import { button, dialog, expect, expectAccessible, field, link, rows, test } from './support/test';

const LONG_ID = 'r'.repeat(120);

/** Each screen, with a text that appears once it has its data. */
const SCREENS = {
  '': 'order',
  queues: 'orders',
  'queues?create=1': 'queue create',
  'queues/orders': 'shipped',
  'queues/orders/messages': 'shipped',
  'queues/orders/messages?message=1': 'leased',
  'queues/orders/key?key=order-1042': 'shipped',
  'queues/orders/live': 'card declined',
  'queues/orders/parked': 'shipped',
  'queues/orders/delayed': 'reminder',
  'queues/orders/settings': '64KiB',
  'queues/orders/options': '–',
  'search?text=order-1042': 'Traceback',
  workflows: 'checkout',
  'workflows/checkout': 'o-7',
  'workflows/checkout/o-7': 'payment',
  [`workflows/checkout/${LONG_ID}`]: 'o-7',
  exchanges: 'amq.topic',
  'publish?queue=orders': 'quorate publish',
  schedules: 'nightly',
  consumers: 'worker-1',
  connections: '--mqtt',
  kv: 'stock',
  cluster: 'n3',
  namespaces: 'default',
  users: '',
  audit: 'create-queue',
  'api?contains=kv': '/v1/kv',
};

async function tour(
  page: Page,
  api: Api,
  open: (place: string) => Promise<void>,
  check: (place: string) => Promise<void>,
) {
  await api.stuckOrder();
  await api.publish(
    'orders',
    { body: 'x'.repeat(500), key: 'k'.repeat(200) },
    { body: 'reminder', delay_ms: 3_600_000 },
  );
  await api.receive('orders');
  for (const id of ['o-7', LONG_ID]) await api.startRun('checkout', id, { note: 'x'.repeat(500) }, 'k'.repeat(200));
  await api.call('POST', 'workflows/checkout/runs/o-7/events/payment', { ok: true });
  await api.call('PUT', 'kv/stock', 14);
  await api.call('PUT', 'schedules/nightly', { queue: 'orders', cron: '0 3 1 1 *', message: { body: 'report' } });
  for (const [place, text] of Object.entries(SCREENS)) {
    await open(place);
    await expect(page.locator('main')).toContainText(text);
    await expect(page.locator('[aria-busy]')).toHaveCount(0);
    if (place === 'queues/orders') await expect(page.locator('canvas')).toHaveCount(2);
    if (place.startsWith('api')) await page.locator('summary').first().click();
    await check(place);
  }
}

test('no screen has axe findings, in either theme', async ({ page, api, open }) => {
  await open('');
  await expect(page.getByText('No queues here yet')).toBeVisible();
  await expectAccessible(page, 'welcome');
  await tour(page, api, open, (place) => expectAccessible(page, place));
  await open('queues/orders/parked');
  await button(page, 'Discard all').click();
  await expect(dialog(page)).toContainText('Dry run');
  await expectAccessible(page, 'a confirmation');
});

test('every screen shows a data shard through a node without replicas', async ({ page, ownCluster }) => {
  const api = new Api(ownCluster.url(), 'shop');
  await api.call('PUT', 'namespaces/shop?partitions=1', {});
  await api.call('PUT', 'cluster/balancing', { paused: true });
  await ownCluster.addDataNodes();
  const open = async (place: string) => {
    await page.goto(`${ownCluster.url('d4')}#/${place}${place.includes('?') ? '&' : '?'}namespace=shop`);
  };
  await tour(page, api, open, () => expect(page.getByText('Not up to date')).toHaveCount(0));
});

for (const locale of ['en-US', 'ru-RU']) {
  test.describe(locale, () => {
    test.use({ locale, viewport: { width: 390, height: 800 } });

    test('no screen overflows at 390 px', async ({ page, api, open }) => {
      await tour(page, api, open, async (place) => {
        const overflows = await page
          .locator('html, dialog')
          .evaluateAll((all) => all.map((it) => it.scrollWidth - it.clientWidth));
        expect.soft(Math.max(...overflows), place).toBe(0);
      });
      await expect(page.locator('html')).toHaveAttribute('lang', locale.slice(0, 2));
      await page.locator('header [aria-expanded]').click();
      await page.locator('header a').nth(1).click();
      await expect(link(page, 'orders')).toBeVisible();
    });
  });
}

test('the language and the theme are remembered', async ({ page, api, open }) => {
  await api.stuckOrder();
  await open('queues/orders');
  await field(page, 'Theme').selectOption('dark');
  await field(page, 'Language').selectOption('ru');
  await page.reload();
  await expect(page.locator('html')).toHaveAttribute('data-theme', 'dark');
  await expect(page.getByText('Ключ order-1042 застрял')).toBeVisible();
  await button(page, 'Вернуть ключ в работу').click();
  await expect(dialog(page)).toContainText('подходят 3 сообщения');
});

test('the keyboard alone cures an order', async ({ page, api, open }) => {
  const press = async (...keys: string[]) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await api.stuckOrder();
  await Promise.all([api.create('mail'), api.create('old-orders')]);
  await open('');
  await expect(link(page, 'See why')).toBeVisible();
  await press('?');
  await expect(dialog(page)).toContainText('Keyboard shortcuts');
  await press('Escape', 'g', 'q');
  await expect(rows(page, 'Queues')).toHaveCount(3);
  await press('/', 'o', 'r', 'd');
  await expect(rows(page, 'Queues')).toHaveCount(2);
  await press('Enter', 'j', 'k');
  await expect(link(page, 'old-orders')).toBeFocused();
  await press('j', 'Enter');

  const cure = button(page, 'Redrive key');
  await expect(cure).toBeVisible();
  await expect(async () => {
    await press('Tab');
    await expect(cure).toBeFocused({ timeout: 50 });
  }).toPass({ intervals: [0], timeout: 20_000 });
  await press('Enter', 'Escape');
  await expect(cure).toBeFocused();
  await press('Enter');
  await expect(button(dialog(page), 'Redrive')).toBeEnabled();
  await press('Tab', 'Tab');
  await expect(button(dialog(page), 'Close')).toBeFocused();
  await press('Shift+Tab', 'Enter');
  await expect.poll(async () => (await api.stats('orders')).parked).toBe(0);
});

test('a hidden tab does not poll, and a late answer does not replace a newer one', async ({ page, api, open }) => {
  await Promise.all([api.create('slow'), api.create('fast')]);
  await page.clock.install();
  await open('queues');
  let release = () => {};
  await page.route(/contains=slow/, async (route) => {
    await new Promise<void>((resolve) => (release = resolve));
    await route.continue();
  });
  await Promise.all([page.waitForRequest(/contains=slow/), field(page, 'Filter by name').fill('slow')]);
  await field(page, 'Filter by name').fill('fast');
  await expect(rows(page, 'Queues')).toHaveText([/fast/]);
  release();

  const setHidden = (value: boolean) =>
    page.evaluate((value) => {
      Object.defineProperty(document, 'hidden', { value, configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
    }, value);
  await setHidden(true);
  await api.create('faster');
  let requests = 0;
  page.on('request', () => (requests += 1));
  await page.clock.runFor(10_000);
  expect(requests).toBe(0);
  await setHidden(false);
  await expect(rows(page, 'Queues')).toHaveText([/fast/, /faster/]);
});
