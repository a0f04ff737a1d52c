import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import * as otel from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';
import { Client, ConfigError, type Middleware, Park } from '@quorate/client';
import { endpoints, node, root } from './server';
import { assertStats, connect, eventually, setUp, test, untilStats } from './support';

const guide = readFileSync(`${root}/../../docs/typescript.md`, 'utf8');
const [webServer, traced] = Array.from(guide.matchAll(/^```js\n(.*?)\n```/gms), (match) => match[1]!);

test("the guide's web server finishes its handlers on SIGTERM", async (t) => {
  const env = { ...process.env, FORCE_COLOR: '0', PORT: '0', QUORATE_ENDPOINT: await endpoints() };
  const child = spawn(process.execPath, ['--input-type=module', '-e', webServer!], {
    cwd: root,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  t.after(() => child.kill('SIGKILL'));
  const [exit, lines] = [once(child, 'exit'), createInterface(child.stdout)[Symbol.asyncIterator]()];
  const response = fetch(`http://127.0.0.1:${(await lines.next()).value}/anna`);
  assert.equal((await lines.next()).value, 'sending /anna');
  assert.equal((await response).status, 202);
  child.kill('SIGTERM');
  assert.deepEqual(await exit, [0, null]);
  await assertStats((await connect(t)).queue('mails'), { acknowledged: 1, failed: 0, consumers: 0 });
});

test("the guide's middleware runs without an OpenTelemetry SDK", async () => {
  assert.equal(await node(['--input-type=module', '-e', traced!]), '***\n');
});

test('middleware wraps the handler, and cannot lose its result by accident', async (t) => {
  const { queue } = await setUp<string>(t, { subscription: { maxAttempts: 1 } });
  const calls: string[] = [];
  const outer: Middleware = async (job, next) => {
    calls.push('before');
    if (job.value !== 'skip') await next().catch(() => calls.push('caught'));
    calls.push('after');
  };
  const inner: Middleware = (job, next) => (job.value === 'deny' ? new Park('denied') : void next());
  await queue.publishMany(['skip', 'deny', 'park', 'throw']);
  queue.worker(
    (job) => {
      calls.push(job.value);
      return job.value === 'park' ? new Park('no') : assert.fail();
    },
    { middleware: [outer, inner], concurrency: 1 },
  );
  await untilStats(queue, { acknowledged: 1, parked: 3 });
  assert.equal(calls.join(' '), 'before after before after before park after before throw caught after');
  assert.throws(() => queue.worker(() => {}, { middleware: [1 as never] }), ConfigError);
});

test('middleware can run a failed handler again', async (t) => {
  const { client, queue } = await setUp(t, { subscription: { maxAttempts: 1 } });
  let runs = 0;
  await queue.publish(1);
  queue.worker(
    (job) => {
      const step = job.transaction().put(queue.name, ++runs);
      return runs === 1 ? assert.fail() : step;
    },
    { middleware: [(_, next) => next().catch(next)] },
  );
  await untilStats(queue, { acknowledged: 1 });
  assert.equal((await client.kv.get(queue.name))?.value, 2);
});

function recordSpans(t: TestContext) {
  const exporter = new InMemorySpanExporter();
  const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
  otel.trace.setGlobalTracerProvider(provider);
  otel.context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  t.after(() => [otel.trace, otel.context].forEach((api) => api.disable()));
  return exporter;
}

test('a trace follows every publish into a consumer span', async (t) => {
  const exporter = recordSpans(t);
  const client = await connect(t, { openTelemetry: otel, onWarning() {} });
  const queue = client.queue<string>('traced');
  await queue.create({ routes: ['traced.>'], subscription: { maxAttempts: 1 } });
  const [traceId, spanId] = ['a'.repeat(32), 'b'.repeat(16)];
  const parent = { traceId, spanId, traceFlags: 1, traceState: otel.createTraceState('vendor=1') };
  const headers: Record<string, object> = {};
  await otel.context.with(otel.trace.setSpanContext(otel.ROOT_CONTEXT, parent), async () => {
    queue.worker(async (job) => {
      headers[job.value] = job.headers;
      await Promise.resolve();
      if (job.value === 'child') throw new RangeError('no');
      if (job.value === 'request') return job.reply(1).publish(queue, 'child', { id: 'child' });
    });
    await Promise.all([queue.publish('one'), queue.publishMany(['many']), queue.request('request')]);
    await (await queue.producer()).publish('producer');
    await client.transaction().publish(queue, 'step').route('routed', { subject: 'traced.a' }).commit();
    await queue.publish('own', { id: 'own', headers: { TraceParent: 'broken' } });
  });
  await eventually(() => assert.equal(exporter.getFinishedSpans().length, 8));
  const sent = { traceparent: `00-${traceId}-${spanId}-01`, tracestate: 'vendor=1' };
  for (const path of ['one', 'many', 'request', 'producer', 'step', 'routed']) {
    assert.deepEqual(headers[path], { ...headers[path], ...sent }, path);
  }
  assert.deepEqual(headers.own, { TraceParent: 'broken' });
  const spans = exporter.getFinishedSpans();
  const [own, child] = ['own', 'child'].map((id) =>
    spans.find((it) => it.attributes['messaging.message.id'] === id),
  );
  assert.equal(own!.parentSpanContext, undefined);
  const request = spans.find((it) => it.spanContext().spanId === child!.parentSpanContext?.spanId);
  assert.equal(request?.parentSpanContext?.spanId, spanId);
  assert.deepEqual(
    [child!.name, child!.kind, child!.status, child!.spanContext().traceState?.serialize()],
    [
      'process traced',
      otel.SpanKind.CONSUMER,
      { code: otel.SpanStatusCode.ERROR, message: 'RangeError: no' },
      'vendor=1',
    ],
  );
  assert.throws(() => new Client({ openTelemetry: {} }), ConfigError);
});

test("a batch's span links to its messages, and a schedule joins no trace", async (t) => {
  const exporter = recordSpans(t);
  const client = await connect(t, { openTelemetry: otel });
  const queue = client.queue((await setUp(t)).queue.name);
  const parents = ['a', 'b'].map((it) => ({ traceId: it.repeat(32), spanId: it.repeat(16), traceFlags: 1 }));
  for (const parent of parents) {
    await otel.context.with(otel.trace.setSpanContext(otel.ROOT_CONTEXT, parent), async () => {
      await queue.publish(1);
      assert.deepEqual((await client.schedules.put(queue.name, '0 0 29 2 *', queue, 1)).message.headers, {});
    });
  }
  await queue.publish(1);
  let active: string | undefined;
  queue.batchWorker(() => (active = otel.trace.getActiveSpan()?.spanContext().spanId), {
    size: 3,
    linger: 5000,
  });
  const span = await eventually(() => exporter.getFinishedSpans()[0] ?? assert.fail());
  assert.deepEqual(
    [span.spanContext().spanId, span.parentSpanContext, span.attributes['messaging.batch.message_count']],
    [active, undefined, 3],
  );
  assert.deepEqual(
    span.links.map((link) => link.context.traceId),
    parents.map((it) => it.traceId),
  );
});
