import { expect, expectAccessible, link, row, rows, test } from './support/test';

const SHOP = 'shop/eu #1? 100% <b>я</b>';

test('bindings link exchanges and queues in both directions', async ({ page, api, open, cluster }) => {
  const cli = (...args: string[]) => cluster.cli(api.namespace, ...args);
  cli('exchange', 'create', SHOP, '--type=topic', '--alternate=amq.fanout');
  cli('queue', 'create', 'eu/orders', '--label=team=<i>a</i>', '--expires=2h', '--dead-letter-exchange=amq.direct');
  cli('exchange', 'bind', SHOP, 'eu/orders', '--key=orders.#');
  cli('exchange', 'bind', SHOP, 'amq.headers', '--to-exchange', '--key=#');
  cli('exchange', 'bind', 'amq.headers', 'eu/orders', '--header=tier=gold', '--header=urgent', '--any');

  await open('exchanges');
  await expect(row(page, SHOP)).toContainText(/topic\s+amq.fanout/);
  await link(page, SHOP).click();
  await expect(rows(page, 'Bindings')).toHaveText([/amq.headers\s+exchange/, /eu\/orders\s+orders.#/]);
  await expectAccessible(page, 'an exchange');
  await link(page, 'amq.headers').click();
  await expect(rows(page, 'Bindings')).toHaveText([/Any of:\s*tier=gold\s*urgent/]);

  await link(page, 'eu/orders').click();
  await link(page, 'Bindings and options').click();
  await expect(page.getByRole('definition')).toHaveText(['no', '2h', 'amq.direct', 'team=<i>a</i>']);
  await expectAccessible(page, 'the options of a queue');
  await link(page, SHOP).click();
  await expect(page.getByRole('heading', { level: 1 })).toHaveText(SHOP);
});
