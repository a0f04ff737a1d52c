// An order is reserved, charged and shipped, or cancelled if it cannot be charged. Each step is one
// transaction: it acknowledges its message, writes the order's status and publishes the next message.
//
// Run it beside `quorate dev`. It prints:
//
//   order 1: shipped
//   order 2: cancelled
//   books still reserved: 0
import { Client, type Job } from '@quorate/client';

interface Order {
  id: number;
  card: string;
}

// The number of keys is limited, so those that are written for each order must expire.
const KEEP = { ttl: 30 * 86_400_000 };

async function main() {
  await using client = new Client();
  const reserves = client.queue<Order>('saga-reserve');
  const charges = client.queue<Order>('saga-charge');
  const ships = client.queue<Order>('saga-ship');
  const cancels = client.queue<Order>('saga-cancel');
  for (const queue of [reserves, charges, ships, cancels]) await queue.create();

  /** Sets the status. If somebody changes it before the commit, the handler runs again. */
  async function step(job: Job<Order>, status: string) {
    const key = `order/${job.value.id}`;
    const seen = await client.kv.get(key);
    return job.transaction().requireUnchanged(key, seen).put(key, status, KEEP);
  }

  reserves.worker(async (job) => {
    const reserved = await step(job, 'reserved');
    return reserved.put(`reserved/${job.value.id}`, '1 book', KEEP).publish(charges, job.value);
  });
  charges.worker(async (job) => {
    if (job.value.card === 'expired') return (await step(job, 'declined')).publish(cancels, job.value);
    return (await step(job, 'charged')).publish(ships, job.value);
  });
  ships.worker(async (job) => (await step(job, 'shipped')).delete(`reserved/${job.value.id}`));
  cancels.worker(async (job) => (await step(job, 'cancelled')).delete(`reserved/${job.value.id}`));

  for (const order of [
    { id: 1, card: 'valid' },
    { id: 2, card: 'expired' },
  ]) {
    const key = `order/${order.id}`;
    await client.transaction().put(key, 'placed', KEEP).publish(reserves, order).commit();
    let status = await client.kv.get<string>(key);
    while (status?.value !== 'shipped' && status?.value !== 'cancelled') {
      status = await client.kv.wait<string>(key, { version: status?.version });
    }
    console.log(`order ${order.id}: ${status.value}`);
  }
  const reserved = [];
  for await (const entry of client.kv.list('reserved/')) reserved.push(entry);
  console.log(`books still reserved: ${reserved.length}`);
}

void main();
