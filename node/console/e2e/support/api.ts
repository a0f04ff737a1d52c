import { expect } from '@playwright/test';
import type { Schemas } from '../../src/api/types';

export const STACK = `Traceback (most recent call last):
  File "/srv/shop/payments.py", line 41, in <module>
    gateway.charge(order.card, order.total)
CardError: card declined`;

/** The tests' own client, which sets scenes up and checks what the console did. */
export class Api {
  constructor(
    readonly url: string,
    readonly namespace = 'default',
    readonly headers: Record<string, string> = {},
  ) {}

  request(method: string, path: string, json?: unknown, headers = {}) {
    const url = new URL(`v1/${path}`, this.url);
    if (!/^(cluster|shards|users|namespaces)/.test(path)) url.searchParams.set('namespace', this.namespace);
    const body = json instanceof Buffer ? new Uint8Array(json) : JSON.stringify(json);
    return fetch(url, { method, body, headers: { 'Content-Type': 'application/json', ...this.headers, ...headers } });
  }

  async call(method: string, path: string, json?: unknown, headers = {}) {
    const response = await this.request(method, path, json, headers);
    const text = await response.text();
    expect(response.ok, `${method} ${path}: ${text.slice(0, 300)}`).toBe(true);
    return text ? JSON.parse(text) : undefined;
  }

  get = (path: string) => this.call('GET', path);
  create = (queue: string, settings: Schemas['QueueSettings'] = {}) => this.call('PUT', `queues/${queue}`, settings);
  sub = (queue: string, name = 'default'): Promise<Schemas['Subscription']> =>
    this.get(`queues/${queue}/subscriptions/${name}`);
  stats = async (queue: string) => (await this.sub(queue)).stats;

  publish(queue: string, ...messages: Schemas['NewMessage'][]) {
    return this.call(
      'POST',
      `queues/${queue}/messages`,
      { messages },
      { 'Content-Type': 'application/vnd.quorate.batch+json' },
    );
  }

  async body(queue: string, position: number) {
    return Buffer.from(await (await this.request('GET', `queues/${queue}/messages/${position}/body`)).arrayBuffer());
  }

  async receive(queue: string, count = 1): Promise<Schemas['Delivery'][]> {
    return (
      await this.call('POST', `queues/${queue}/receive`, {
        count,
        consumer: 'worker-1',
        wait_ms: 5000,
        lease_ms: 600_000,
      })
    ).messages;
  }

  /** Parks the next messages, one for each reason. */
  async park(queue: string, ...reasons: string[]) {
    const held = await this.receive(queue, reasons.length);
    await this.call(
      'POST',
      `queues/${queue}/settle`,
      held.map(({ lease }, index) => ({ lease, outcome: 'park', reason: reasons[index] })),
    );
  }

  /** Receives the next message and settles it. */
  async settle(queue: string, how: Record<string, unknown>) {
    const [held] = await this.receive(queue);
    await this.call('POST', `queues/${queue}/settle`, [{ lease: held?.lease, ...how }]);
    return held?.lease;
  }

  setOptions = (queue: string, options: Schemas['SubscriptionOptions']) =>
    this.call('PUT', `queues/${queue}/subscriptions/default/options`, options);

  startRun(workflow: string, id: string, input: unknown = null, key = '') {
    const [name, run, query] = [workflow, id, key].map(encodeURIComponent);
    return this.call('PUT', `workflows/${name}/runs/${run}${query && `?key=${query}`}`, input);
  }

  /** The queue `orders`, in which the first of three messages of one key has failed. */
  async stuckOrder(key = 'order-1042') {
    await this.create('orders', { order: 'key', max_attempts: 3, on_exhausted: 'park-key', trace_bytes: 65_536 });
    await this.publish(
      'orders',
      ...['paid', 'packed', 'shipped'].map((event) => ({ key, json: { event }, headers: { source: 'shop' } })),
    );
    await this.settle('orders', { outcome: 'park', reason: 'card declined', stack: STACK });
  }
}
