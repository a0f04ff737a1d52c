import { connect } from 'node:net';
import { expect, expectAccessible, field, link, rows, test } from './support/test';

const ODD = '<b>sensor</b>\u202e';

/** Sends the CONNECT of MQTT 3.1.1, with a clean session and no keep-alive. */
function connectMqtt(port: number, clientId: string) {
  const id = Buffer.from(clientId);
  const socket = connect(port, '127.0.0.1').resume();
  socket.write(Buffer.from([0x10, 12 + id.length, 0, 4, ...Buffer.from('MQTT'), 4, 2, 0, 0, 0, id.length, ...id]));
  return socket;
}

test('connections are listed by namespace, searched and paged', async ({ page, cluster, open }) => {
  const main = page.locator('main');
  const listed = rows(page, 'Connections');
  await page.goto(cluster.url());
  await link(page, 'Connections').click();
  await expect(main).toContainText('quorate dev --amqp --mqtt --stomp');

  await using sockets = new AsyncDisposableStack();
  sockets.use(connectMqtt(cluster.mqttPort(), ODD));
  await expect(listed).toHaveText([/^MQTT\s*<b>sensor<\/b>⟨U\+202E⟩\s*–/]);
  await expect(listed.locator('time')).toBeVisible();
  await expectAccessible(page, 'connections');

  for (let n = 0; n < 1000; n += 1) sockets.use(connectMqtt(cluster.mqttPort(), `meter-${n}`));
  await expect(main).toContainText('1,001 connections');
  await link(page, 'Next page').click();
  await expect(listed).toHaveText([/meter-/]);
  await field(page, 'Filter by name or user').fill('sensor');
  await expect(listed).toHaveText([/sensor/]);
  await field(page, 'Filter by name or user').fill('absent');
  await expect(main).toContainText('Nothing found.');

  await open('connections');
  await expect(main).toContainText('No connections in this namespace');
});
