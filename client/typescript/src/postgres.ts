// Writes to the tables of `quorate outbox init`, in the application's own transaction.
import { isUtf8 } from 'node:buffer';
import { randomUUID } from 'node:crypto';
import * as check from './check';
import { encodeJson } from './codec';
import { Delivery } from './delivery';
import { EncodeError } from './errors';
import { invalid } from './failure';
import { Job } from './job';
import { type MessageOptions, outgoing } from './message';
import { Packer, type Span } from './packer';
import { Queue } from './queue';
import type { RunId, Started } from './workflow/results';
import { named, type SignalOptions } from './workflow/signals';
import { Step } from './workflow/step';
import { type StartOptions, Workflow } from './workflow/workflow';

/** A `Client` or `PoolClient` of node-postgres that is in a transaction. */
export interface PostgresConnection {
  query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }>;
  /** Excludes a `Pool`, whose queries can each use another connection. */
  readonly totalCount?: never;
}

/** The key and the headers must be text. The delay counts from the insert. */
export type OutboxOptions = Omit<MessageOptions, 'deliverAt' | 'ttl' | 'partition'>;

type Row = Record<string, unknown>;

const JSON_TYPE = 'application/json';
const VALUE_BYTES_MAX = 1024 * 1024;
const CASTS: Record<string, string> = {
  body_bytes: 'bytea',
  headers: 'text::jsonb',
  priority: 'integer',
  delay: "float8 * interval '1 ms'",
};
// The setting lasts until its transaction ends, so the next statement sees it only inside one.
const MARK = "SELECT set_config('quorate.in_transaction', 'on', true)";
const IS_MARKED = "current_setting('quorate.in_transaction', true) = 'on'";

const startOptions = check.shape({ id: check.nonEmpty, key: check.blob });
const signalOptions = check.shape<SignalOptions>({ signalId: check.string });

function isText(bytes: Buffer): boolean {
  return isUtf8(bytes) && !bytes.includes(0);
}

function asText(value: Buffer | string, name: string): string {
  const bytes = typeof value === 'string' ? Buffer.from(value) : value;
  return isText(bytes) ? bytes.toString() : check.expected(name, 'UTF-8 text without NUL, for PostgreSQL');
}

function unpack(packer: Packer, span: unknown): Buffer {
  return (packer.data ?? Buffer.alloc(0)).subarray(...((span ?? [0, 0]) as Span));
}

function queueOf<I, O>(workflow: Workflow<I, O>): Queue<I> {
  return workflow instanceof Workflow ? workflow.queue : check.expected('workflow', 'a Workflow');
}

function place<T>(queue: Queue<T>): Row {
  return { queue: queue.name, namespace: queue.engine.callNow<string>('namespace', null).value };
}

function messageRow<T>(queue: Queue<T>, value: T, options: unknown): Row {
  if (!(queue instanceof Queue)) check.expected('queue', 'a Queue');
  const packer = new Packer();
  const wire = outgoing(queue.engine, packer, queue.codec, value, options);
  for (const name of ['ttl', 'deliverAt', 'partition'] as const) {
    if ((options as MessageOptions | undefined)?.[name] !== undefined)
      throw invalid(`the outbox does not support the option ${name}`);
  }
  const key = asText(unpack(packer, wire.key), 'key');
  if (queue.engine.partition !== undefined && !key && !wire.id)
    throw invalid(`the outbox cannot keep "${queue.name}" bound to a partition; give a key or an id`);
  const headers = ((wire.headers ?? []) as [string, Span][]).map(([name, span]) => [
    asText(name, 'a header name'),
    asText(unpack(packer, span), `header ${name}`),
  ]);
  const [body, type] = [unpack(packer, wire.body), queue.codec.contentType];
  return {
    ...place(queue),
    key: key || undefined,
    ...(type === JSON_TYPE && isText(body) ? { body: body.toString() } : { body_bytes: body }),
    content_type: type,
    id: wire.id,
    subject: wire.subject,
    headers: headers.length > 0 ? JSON.stringify(Object.fromEntries(headers)) : undefined,
    priority: wire.priority,
    delay: wire.delay_ms,
  };
}

/** Returns whether a row was inserted. */
async function insert(connection: PostgresConnection, table: string, row: Row, suffix = '') {
  if (typeof connection?.query !== 'function' || connection.totalCount !== undefined)
    check.expected('connection', 'a node-postgres client, such as from pool.connect(), and not a Pool');
  const given = Object.entries(row).filter(([, value]) => value !== undefined);
  const values = given.map(([name, value]) => (typeof value === 'string' ? asText(value, name) : value));
  const names = given.map(([name]) => name);
  const places = names.map((name, index) => `$${index + 1}::${CASTS[name] ?? 'text'}`);
  const sql = `
    WITH added AS (
      INSERT INTO ${table} (${names.join()}) SELECT ${places.join()} WHERE ${IS_MARKED} ${suffix} RETURNING 1
    ) SELECT (SELECT 1 FROM added) AS added WHERE ${IS_MARKED}`;
  // Both are queued at once, so that a COMMIT cannot overtake the insert if the caller forgets `await`.
  const [, { rows }] = await Promise.all([connection.query(MARK), connection.query(sql, values)]);
  if (rows.length === 0)
    throw invalid(
      'the connection is not in a transaction; begin one, so that this commits with your other writes',
    );
  return (rows[0] as Row).added !== null;
}

/** Adds rows that `quorate outbox run` publishes once their PostgreSQL transaction has committed. */
export const outbox = {
  /** Adds a message. */
  async add<T, V extends T>(
    connection: PostgresConnection,
    queue: Queue<T>,
    value: V,
    options?: OutboxOptions,
  ): Promise<void> {
    await insert(connection, 'quorate_outbox', messageRow(queue, value, options));
  },

  /** Adds the start of a run, which is unknown until the relay has published it. The default id is random. */
  async start<I, O, V extends I>(
    connection: PostgresConnection,
    workflow: Workflow<I, O>,
    input: V,
    options?: Omit<StartOptions, 'signal'>,
  ): Promise<Omit<Started, 'duplicate'>> {
    startOptions(options, 'options', new Packer());
    const run = { ...options, id: options?.id ?? randomUUID() };
    const row = messageRow(queueOf(workflow), (input ?? null) as I, run);
    const size = Buffer.byteLength(row.body as string);
    if (size > VALUE_BYTES_MAX) {
      throw new EncodeError(`the input has ${size} bytes of JSON; the limit is ${VALUE_BYTES_MAX}`, {
        action: 'store the value elsewhere, and pass a reference to it',
      });
    }
    await insert(connection, 'quorate_outbox', row);
    return run;
  },

  /** Adds a signal; see `Workflow.signal`. */
  async signal<I, O>(
    connection: PostgresConnection,
    workflow: Workflow<I, O>,
    run: RunId,
    event: string,
    value?: unknown,
    options?: SignalOptions,
  ): Promise<void> {
    const packer = new Packer();
    const [id, key] = named(run, packer) as [string, Span | null];
    await insert(connection, 'quorate_outbox', {
      ...place(queueOf(workflow)),
      key: asText(unpack(packer, key), 'key') || undefined,
      body: encodeJson(value ?? null, 'the signal', VALUE_BYTES_MAX),
      content_type: JSON_TYPE,
      id: signalOptions(options).signal_id,
      run: id,
      event: check.nonEmpty(event, 'event'),
    });
  },
};

/** Makes a handler's PostgreSQL writes happen once. */
export const inbox = {
  /**
   * Records a job, a delivery, a workflow's step or an id. Returns false if a committed transaction already
   * has. It waits for an open one.
   */
  async claim<T>(
    connection: PostgresConnection,
    message: Job<T> | Delivery<T> | Step | string,
  ): Promise<boolean> {
    const isLeased = message instanceof Job || message instanceof Delivery;
    const id = isLeased ? message.idempotencyKey : message instanceof Step ? message.id : message;
    const row = { id: check.nonEmpty(id, 'the id for the inbox') };
    return insert(connection, 'quorate_inbox', row, 'ON CONFLICT DO NOTHING');
  },
};
