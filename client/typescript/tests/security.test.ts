import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:tls';
import { Client, type ClientOptions, UnauthenticatedError } from '@quorate/client';
import { quorate, root, run, scratch } from './server';
import { eventually, test } from './support';

async function list(options: ClientOptions) {
  await using client = new Client(options);
  return await client.listQueues();
}

/** A `TestCluster` has no TLS. */
async function startSecure(t: TestContext, folder: string) {
  const args = ['dev', '--secure', '--nodes', '1', '--port-base', '0', '--data-dir', folder];
  const env = { ...process.env, RUST_LOG: 'error' };
  const child = spawn(quorate, args, { cwd: folder, env, stdio: ['ignore', 'pipe', 'inherit'] });
  process.prependListener('exit', () => child.kill('SIGKILL'));
  t.after(() => child.kill('SIGKILL'));
  for await (const line of createInterface(child.stdout)) {
    if (line.startsWith('ready ')) return line.slice('ready '.length);
  }
  throw new Error('the server ended before it was ready');
}

test('TLS with a token, a token file or a password', async (t) => {
  const folder = scratch();
  const endpoints = await startSecure(t, folder);
  const [caCert, tokenFile] = [`${folder}/tls/ca.crt`, `${folder}/admin.token`];
  const env = { QUORATE_ENDPOINT: endpoints, QUORATE_CA_CERT: caCert, QUORATE_TOKEN_FILE: tokenFile };
  await run(
    process.execPath,
    ['-e', `new (require('@quorate/client').Client)().queue('safe').create()`],
    root,
    env,
  );
  const [token, password] = [readFileSync(tokenFile, 'utf8').trim(), 'a long enough password'];
  writeFileSync(`${folder}/password`, password, { mode: 0o600 });
  await run(quorate, ['user', 'password', 'admin', '--new-password', 'password'], folder, env);
  for (const credentials of [{ token }, { tokenFile }, { user: 'admin', password }]) {
    assert.deepEqual(await list({ endpoints: [endpoints], caCert, ...credentials }), ['safe']);
  }
  await assert.rejects(list({ endpoints, caCert }), UnauthenticatedError);
  await assert.rejects(list({ endpoints, caCert, token: 'qrt_wrong' }), UnauthenticatedError);
  await eventually(() => assert.rejects(list({ endpoints, token, timeout: 300 }), /certificate/));

  await t.test('deleting the user ends iteration and workers with an error', async () => {
    await run(quorate, 'user create ada --admin --token test --to ada.token'.split(' '), folder, env);
    await using client = new Client({ endpoints, caCert, tokenFile: `${folder}/ada.token` });
    const queue = client.queue('safe');
    await using consumer = await queue.consumer();
    await using worker = queue.worker(() => {});
    await Promise.all([
      assert.rejects(consumer.messages().next(), UnauthenticatedError),
      assert.rejects(worker.done, UnauthenticatedError),
      run(quorate, ['user', 'delete', 'ada'], folder, env),
    ]);
  });
});

test('a client certificate is presented', async (t) => {
  const cwd = scratch();
  for (const command of ['init', 'issue n1 --host 127.0.0.1', 'issue shop --client']) {
    await run(quorate, ['tls', ...command.split(' ')], cwd);
  }
  const [caCert, clientCert, clientKey] = [`${cwd}/tls/ca.crt`, `${cwd}/tls/shop.crt`, `${cwd}/tls/shop.key`];
  const [ca, cert, key] = ['ca.crt', 'n1.crt', 'n1.key'].map((name) => readFileSync(`${cwd}/tls/${name}`));
  const server = createServer({ ca, cert, key, requestCert: true, ALPNProtocols: ['h2'] });
  t.after(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const endpoints = `https://127.0.0.1:${(server.address() as { port: number }).port}`;
  const presented = new Promise<string>((resolve) => {
    server.on('secureConnection', (socket) => {
      resolve(String(socket.getPeerCertificate().subjectaltname));
      socket.destroy();
    });
  });
  await using client = new Client({ endpoints, caCert, clientCert, clientKey });
  assert.match(String(await Promise.race([presented, client.listQueues()])), /user\/shop/);
});
