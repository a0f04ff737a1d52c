import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { button, expect, link, submit, test } from './support/test';

test('the console works behind a path prefix', async ({ page, api }) => {
  const proxy = createServer((incoming, outgoing) => {
    if (!incoming.url?.startsWith('/prefix/')) return outgoing.writeHead(404).end();
    const { method, headers } = incoming;
    const forwarded = request(api.url, { method, headers, path: incoming.url.slice('/prefix'.length) }, (answer) => {
      answer.pipe(outgoing.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  try {
    await api.stuckOrder();
    await page.goto(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}/prefix/#/?namespace=${api.namespace}`);
    await link(page, 'See why').click();
    await button(page, 'Redrive key').click();
    await expect(page.locator('[data-code="curl"]')).toContainText('/prefix/v1/queues/orders/');
    await submit(page, 'Redrive');
    expect((await api.stats('orders')).parked).toBe(0);
  } finally {
    await page.close();
    proxy.close().closeAllConnections();
  }
});
