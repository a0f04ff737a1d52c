import { Api } from './support/api';
import { button, expect, link, row, rows, submit, test } from './support/test';

test('the page survives the death of the leader, and then of its own node', async ({
  page,
  ownCluster,
  expectedErrors,
}) => {
  expectedErrors.push(/status of 50\d/, /net::ERR_/);
  const [leader, own, other] = await ownCluster.roles();
  const api = new Api(ownCluster.url(own));
  await api.create('orders');
  await api.publish('orders', { body: 'before' });
  await page.goto(`${api.url}#/queues/orders/messages`);
  await expect(row(page, 'before')).toBeVisible();

  async function expectRecovery(body: string) {
    await expect(() => api.publish('orders', { body, id: body })).toPass({ timeout: 60_000 });
    await expect(row(page, body)).toBeVisible({ timeout: 60_000 });
  }

  await ownCluster.kill(leader);
  await expect(page.getByText(`No answer from ${leader}.`)).toBeVisible();
  await expectRecovery('after the failover');

  await ownCluster.kill(other);
  await expect(page.getByText('The cluster has no majority')).toBeVisible();
  await expect(row(page, 'before')).toBeVisible();

  await ownCluster.kill(own);
  await expect(page.getByText('The node does not answer.')).toBeVisible();
  await expect(row(page, 'before')).toBeVisible();

  for (const name of [leader, own, other]) ownCluster.run(name);
  await expectRecovery('after the restart');
  await expect(page.getByRole('alert')).toHaveCount(0);
});

test('the leadership is transferred and a member drained, while a stream goes on', async ({
  page,
  ownCluster,
  expectedErrors,
}) => {
  expectedErrors.push(/status of 50\d/, /net::ERR_/);
  const [leader, next, other] = await ownCluster.roles();
  const api = new Api(ownCluster.url(other));
  await api.create('events');
  await page.goto(`${api.url}#/queues/events/live`);
  await expect(page.getByText('Following', { exact: true })).toBeVisible();
  await api.publish('events', { body: 'before' });
  await api.call('POST', 'cluster/leader', { to: next });
  await expect(() => api.publish('events', { body: 'after', id: 'after' })).toPass();
  await expect(rows(page, 'Live')).toHaveText([/after/, /before/]);

  await link(page, 'Cluster').click();
  await button(row(page, leader), 'Make leader').click();
  await submit(page, 'Make leader');
  await expect.poll(async () => (await api.get('cluster')).leader).toBe(leader);
  await button(row(page, next), 'Drain').click();
  await submit(page, 'Drain');
  await expect(row(page, next).first()).toContainText('Drained');
  expect((await api.get('cluster')).members).toContainEqual(
    expect.objectContaining({ name: next, report: expect.objectContaining({ drained: true }) }),
  );
});
