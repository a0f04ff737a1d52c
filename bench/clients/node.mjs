// Measures the TypeScript client, or amqplib on a quorum queue, and prints one line of JSON. README.md has
// the method. Run it after `client/typescript/check.sh prepare`.
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { createRequire } from 'node:module';
import { parseArgs } from 'node:util';

const require = createRequire(new URL('../../client/typescript/package.json', import.meta.url));

const BODY = randomBytes(1024);
const WINDOW = 1024;
const PREFETCH = 1024;
const BATCH = 256;
const BACKLOG = 4096;

/** Drives either broker, which reports to `confirmed` and `finished`. Emits `result` or `error`. */
class Load extends EventEmitter {
  sent = 0;
  confirms = 0;
  count = 0;

  constructor(mode, seconds) {
    super();
    Object.assign(this, { mode, seconds, consumes: mode !== 'publish' });
  }

  async run(publish) {
    this.publish = publish;
    this.fill();
    await once(this, 'result');
  }

  fill() {
    const limit = Math.min(this.confirms + WINDOW, this.count + BACKLOG);
    for (; !this.result && this.sent < limit; this.sent++) this.publish();
  }

  confirmed = () => {
    this.confirms++;
    if (!this.consumes && this.confirms % BATCH === 0) this.finished(BATCH);
    this.fill();
  };

  failed = (error) => this.emit('error', error);

  finished(messages) {
    this.count += messages;
    this.result ??= this.measure(performance.now() / 1000);
    if (this.result) this.emit('result');
    this.fill();
  }

  measure(now) {
    const { count, seconds } = this;
    const rate = (since) => Math.round((count - since.count) / (now - since.now));
    const rss = () => Number((process.memoryUsage.rss() / 2 ** 20).toFixed(1));
    this.first ??= { now, count };
    if (this.mode === 'memory') {
      if (count >= 100_000) this.early ??= rss();
      if (count >= 1_000_000) return { rate: rate(this.first), rss_mib_100k: this.early, rss_mib_1m: rss() };
    } else if (now - this.first.now >= seconds / 5) {
      this.warm ??= { now, count };
      if (now - this.warm.now >= seconds) return { rate: rate(this.warm) };
    }
  }
}

async function quorate(endpoints, name, load) {
  const { Client, bytes } = require('@quorate/client');
  const client = new Client({ endpoints });
  const queue = client.queue(name, bytes);
  await queue.create({ compression: 'none' });
  const producer = await queue.producer({ window: WINDOW });
  const consumer = load.consumes ? await queue.consumer({ prefetch: PREFETCH }) : undefined;
  async function consume() {
    for await (const batch of consumer.batches({ size: BATCH })) {
      for (const delivery of batch) assert(delivery.value.length === BODY.length);
      Promise.all(batch.map((delivery) => delivery.ack())).then(
        ({ length }) => load.finished(length),
        load.failed,
      );
    }
  }
  if (consumer) consume().catch(load.failed);
  await load.run(() => producer.publish(BODY).then(load.confirmed, load.failed));
  await Promise.all([producer.close(), consumer?.close()]);
  await queue.delete();
  await client.close();
}

async function rabbitmq(url, name, load) {
  // Two connections, so that flow control does not delay acknowledgements.
  const connect = () => require('amqplib').connect(url, { noDelay: true });
  const [outgoing, incoming] = [await connect(), await connect()];
  const [publisher, consumer] = [await outgoing.createConfirmChannel(), await incoming.createChannel()];
  const quorum = { 'x-queue-type': 'quorum', 'x-quorum-initial-group-size': 3 };
  await publisher.assertQueue(name, { durable: true, arguments: quorum });
  if (load.consumes) {
    await consumer.prefetch(PREFETCH);
    await consumer.consume(name, (message) => {
      if (load.result) return;
      assert(message.content.length === BODY.length);
      if (message.fields.deliveryTag % BATCH !== 0) return;
      consumer.ack(message, true);
      load.finished(BATCH);
    });
  }
  const confirmed = (error) => (error ? load.failed(error) : load.confirmed());
  await load.run(() => publisher.sendToQueue(name, BODY, { persistent: true }, confirmed));
  await publisher.waitForConfirms();
  await incoming.close();
  await publisher.deleteQueue(name);
  await outgoing.close();
}

const given = parseArgs({ allowPositionals: true, options: { seconds: { type: 'string', default: '10' } } });
const [broker, address, mode] = given.positionals;
const [run, seconds] = [{ quorate, rabbitmq }[broker], Number(given.values.seconds)];
if (!run || !['publish', 'pipeline', 'memory'].includes(mode) || !(seconds > 0)) {
  console.error('usage: node.mjs quorate|rabbitmq ADDRESS publish|pipeline|memory [--seconds 10]');
  process.exit(2);
}
const load = new Load(mode, seconds);
await run(address, `bench-${randomUUID()}`, load);
console.log(JSON.stringify(load.result));
