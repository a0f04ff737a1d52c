// Moves each order from one status to the next. A repeated event changes nothing.
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from '@quorate/client';
import { sql } from '../common.mjs';

const events = new Client().queue<{ order: number; from: string; to: string }>('events');
// Fix: no event overtakes an earlier one with the same key.
await events.create({ subscription: { order: 'key' } });

const worker = events.worker(
  async ({ value: { order, from, to } }) => {
    await sleep(30); // stands for a call to the warehouse
    sql('UPDATE orders SET status = ? WHERE id = ? AND status = ?', to, order, from);
  },
  { concurrency: 1 },
);
await worker.done;
