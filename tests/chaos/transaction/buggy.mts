// Reserves the goods of each order, and requests its shipment.
import { Client } from '@quorate/client';
import { sql } from '../common.mjs';

const client = new Client();
const shipments = client.queue<number>('shipments');

const worker = client.queue<number>('orders').worker(async (job) => {
  sql('INSERT OR IGNORE INTO reservations VALUES (?)', job.value);
  // Bug: the publish stands even if the acknowledgement never follows.
  await shipments.publish(job.value);
});
await worker.done;
