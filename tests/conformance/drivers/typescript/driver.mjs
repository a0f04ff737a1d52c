// The TypeScript client's driver. It is plain JavaScript, so it needs no build.

import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';

import * as quorate from '../../../../client/typescript/dist/index.js';
import { parse, stringify } from './exact-json.mjs';

let client, producer, consumer;
const held = new Map();
const jobs = new Map();

class HandlerError extends Error {}
const ODD = {
  error: new HandlerError('returned'),
  function: () => {},
  class: quorate.Retry,
  nan: NaN,
  errors: [undefined, new HandlerError('listed')],
  outcomes: [undefined, new quorate.Park('listed')],
};

const emit = (line) => console.log(stringify(line));
const pick = (from, ...names) => Object.fromEntries(names.map((name) => [name, from[name]]));
const mapValues = (from, map) => Object.fromEntries(Object.entries(from).map(([key, it]) => [key, map(it)]));
const toBase64 = (data = '') => Buffer.from(data).toString('base64');
const fromBase64 = (text) => Buffer.from(text, 'base64');
const leaseOf = ({ partition, token }) => `${partition}/${token}`;
const placeOf = ({ partition }) => (partition === undefined ? {} : { partition });
const clientFor = ({ partition }) => (partition === undefined ? client : client.partition(partition));
const queueOf = ({ queue, codec }) =>
  client.queue(queue, { text: quorate.text, bytes: quorate.bytes }[codec]);

const describe = (message) => ({
  ...pick(message, 'position', 'token', 'attempt', 'priority'),
  ...placeOf(message),
  value: message.value instanceof Uint8Array ? toBase64(message.value) : message.value,
  id: message.id ?? '',
  key: toBase64(message.key),
  subject: message.subject ?? '',
  headers: mapValues(message.headers, toBase64),
  event: message.event ?? null,
  timed_out: message.timedOut,
});

const statusOf = (found) =>
  found && mapValues(pick(found, 'state', 'attempt', 'outcome', 'result', 'progress'), (it) => it ?? null);

const optionsOf = (message) => ({
  ...pick(message, 'id', 'subject', 'priority', 'partition'),
  key: message.key && fromBase64(message.key),
  headers: message.headers && mapValues(message.headers, fromBase64),
  delay: message.delay_ms,
  ttl: message.ttl_ms,
});

function failure(error) {
  if (!(error instanceof quorate.QuorateError)) throw error;
  return { error: pick(error, 'reason', 'message', 'action', 'retryable', 'details') };
}

const answer = (result) => result.then((ok) => ({ ok: ok ?? null }), failure);

async function commit(tx) {
  const { published, versions, outcomes = [] } = await tx.commit();
  return { positions: published.map((it) => it.position), versions, outcomes };
}

function addStep(tx, step) {
  const message = () => [queueOf(step), step.message.value, optionsOf(step.message)];
  return {
    ack: () => tx.ack(held.get(leaseOf(step))),
    publish: () => tx.publish(...message()),
    put: () => tx.put(step.key, fromBase64(step.value), { codec: quorate.bytes }),
    delete: () => tx.delete(step.key),
    require: () => tx.requireVersion(step.key, BigInt(step.version)),
    require_length_below: () => tx.requireLengthBelow(queueOf(step), step.length),
    fan_in: () => tx.fanIn(step.key, step.index, step.of, ...message()),
    fan_in_timeout: () => tx.fanInTimeout(step.key, step.of, step.timeout_ms, ...message()),
    wait_for_event: () => tx.waitForEvent(step.key, step.timeout_ms, ...message()),
    signal: () => tx.signal(step.key, step.value),
  }[step.op]();
}

async function remote(stubborn, job) {
  const command = await new Promise((resolve) => {
    jobs.set(leaseOf(job), resolve);
    job.signal.addEventListener('abort', () => {
      if (!jobs.has(leaseOf(job))) return;
      emit({ cancelled: job.token });
      if (!stubborn) resolve();
    });
    emit({ job: describe(job) });
  });
  jobs.delete(leaseOf(job));
  if (!command) return undefined;
  await sleep(command.work_ms ?? 0);
  if ('progress' in command) await job.progress(command.progress);
  if (command.outcome === 'give_up') throw new quorate.Fail(command.reason);
  if (command.outcome === 'fail') {
    throw new HandlerError(command.reason, command.cause && { cause: new RangeError(command.cause) });
  }
  const tx = command.steps?.reduce(addStep, (command.local ? job.local() : job).transaction());
  const result = await {
    ack: () => undefined,
    retry: () => new quorate.Retry({ after: command.after_ms, reason: command.reason }),
    snooze: () => new quorate.Snooze(command.after_ms),
    park: () => new quorate.Park(command.reason),
    crash: () => Promise.reject(command.reason),
    reply: () => job.reply(command.value),
    result: () => job.result(command.value),
    return: () => command.value,
    return_odd: () => ODD[command.kind],
    commit: () => tx,
    commit_inside: async () => void (await tx.commit()),
    try_commit: async () => emit({ tried: await answer(commit(tx)) }),
    forget: () => undefined,
    abandon: () => tx.abandon(),
  }[command.outcome]();
  if (command.throw) throw result;
  return result;
}

async function sagaStep(next, job) {
  emit({ job: describe(job) });
  const key = job.value.order;
  const local = job.local();
  const seen = await local.kv.get(key, { codec: quorate.text });
  await sleep(50);
  return local
    .transaction()
    .requireUnchanged(key, seen)
    .put(key, `${seen?.value ?? ''}typescript;`, { codec: quorate.text })
    .publish(client.queue(next), job.value, { key: job.key });
}

const announcer = (step) => (value) => emit({ job: { step, value } });

function book({ sales, customer: key }) {
  const { transaction, runId } = quorate.currentStep();
  transaction.publish(client.queue(sales), runId, { key });
}

async function checkout(run, order) {
  const undo = announcer('release');
  await run.all(order.skus.map((sku) => run.step('reserve', announcer('reserve'), sku, { undo })));
  const options = { name: 'bank', key: order.customer, undo: announcer('refund') };
  const receipt = await run.step(order.bank, order.cents, options);
  while (!(await run.event('payment'))) await run.step('remind', announcer('remind'), run.id);
  await run.step('book', book, order);
  return receipt;
}

function charge({ value }) {
  if (value < 0) throw new quorate.Fail('declined');
  return { charged: value };
}

const commands = {
  create: (command) =>
    queueOf(command).create({
      ...pick(command, 'partitions', 'shards'),
      subscription: { order: command.order, lease: command.lease_ms },
    }),
  stats: async (command) => pick(await queueOf(command).stats(), 'length', 'ready', 'leased', 'parked'),
  delete: (command) => queueOf(command).delete(),
  status: async (command) => statusOf(await queueOf(command).status(command.id)),
  wait: async (command) => statusOf(await queueOf(command).wait(command.id, command.wait_ms)),
  cancel: (command) => queueOf(command).cancel(command.id),
  async get(command) {
    const entry = await clientFor(command).kv.get(command.key, { codec: quorate.bytes });
    return entry && { value: toBase64(entry.value), version: entry.version };
  },
  async producer(command) {
    producer = await queueOf(command).producer({ session: command.session });
    return producer.lastSeq;
  },
  async publish({ queue, codec, messages }) {
    const to = producer ?? queueOf({ queue, codec });
    const values = messages.map(({ value }) => (codec === 'bytes' ? fromBase64(value) : value));
    const sent =
      values.length === 1
        ? Promise.all([to.publish(values[0], optionsOf(messages[0]))])
        : to.publishMany(values, { each: (_, index) => optionsOf(messages[index]) });
    const results = await sent.catch((error) => error.results ?? [error]);
    return results.map((it) =>
      it instanceof Error ? failure(it) : { ...pick(it, 'position', 'duplicate'), ...placeOf(it) },
    );
  },
  send({ messages }) {
    for (const message of messages) void producer.publish(message.value, optionsOf(message));
  },
  async consumer(command) {
    consumer = await queueOf(command).consumer(pick(command, 'subscription', 'prefetch'));
  },
  async next(command) {
    const signal = AbortSignal.timeout(command.wait_ms);
    let delivery;
    try {
      delivery = await consumer.receive({ signal });
      held.set(leaseOf(delivery), delivery);
      return describe(delivery);
    } catch (error) {
      if (error === signal.reason) return null;
      if (!(error instanceof quorate.DecodeError)) throw error;
      await delivery.park(error.message);
      return { undecodable: delivery.position };
    }
  },
  settle: ({ outcome, after_ms: after, reason, ...lease }) =>
    held.get(leaseOf(lease))[outcome]({ retry: { after, reason }, snooze: after, park: reason }[outcome]),
  extend: (command) => held.get(leaseOf(command)).extend({ by: command.by_ms }),
  commit: (command) => commit(command.steps.reduce(addStep, clientFor(command).transaction())),
  request: (command) => queueOf(command).request(command.value, { timeout: command.wait_ms }),
  worker(command) {
    const options = {
      prefetch: command.prefetch,
      sessionTimeout: command.session_timeout_ms,
      timeout: command.timeout_ms,
      onConflict: command.on_conflict,
    };
    const handler = (job) =>
      command.saga_next ? sagaStep(command.saga_next, job) : remote(command.stubborn, job);
    if (command.batch) queueOf(command).batchWorker(([job]) => handler(job), { ...options, size: 1 });
    else queueOf(command).worker(handler, { ...options, concurrency: command.concurrency });
  },
  finish: (command) => jobs.get(leaseOf(command))(command),
  checkout: ({ queue }) => void client.workflow(queue, checkout).worker(),
  bank: (command) => void queueOf(command).worker(charge),
  start_run: async ({ queue, id, key, value }) =>
    (await client.workflow(queue).start(value, { id, key })).duplicate,
  signal_run: ({ queue, value, ...run }) => client.workflow(queue).signal(run, 'payment', value),
  cancel_run: ({ queue, ...run }) => client.workflow(queue).cancel(run),
  run_result: ({ queue, ...run }) => client.workflow(queue).result(run),
  close: () => client.close(),
};

const run = async (command) => commands[command.op](command);

for await (const line of createInterface({ input: process.stdin })) {
  if (client) {
    emit(await answer(run(parse(line))));
  } else {
    const { timeout_ms: timeout, ...options } = JSON.parse(line);
    client = new quorate.Client({ ...options, timeout });
  }
}
