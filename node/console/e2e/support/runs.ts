// Stands in for a workflow's worker. The field numbers are those of the files in `proto/proto/quorate/v1`.
import { randomBytes } from 'node:crypto';
import type { Api } from './api';
import type { Cluster } from './cluster';
import { Call, decode, encode, field } from './grpc';

const KINDS = { step_done: 32, step_retry: 33, called: 36, waiting: 37, received: 38 };
const AFTER = { suspend: 1, park: 2, complete: 4, fail: 5 };
/** Beyond every journal here, so that a suspended run stays suspended. */
const SEEN = 1_000_000;

export interface Entry {
  kind: keyof typeof KINDS;
  name: string;
  value?: string;
  error?: string;
  argument?: string;
  attempt?: number;
  durationMs?: number;
  /** The number of the signal that it consumes. */
  link?: number;
  /** The message of a step, or the start of a child, which is published with the entry. */
  queue?: string;
  id?: string;
}

const encodeEntry = ({ kind, name, value, error, id, queue, argument, attempt, durationMs, link }: Entry) =>
  encode({
    3: KINDS[kind],
    4: name,
    5: value,
    6: error,
    7: id,
    8: queue,
    9: argument,
    11: attempt,
    12: durationMs,
    13: link,
  });

const RECORD_ENTRIES_MAX = 256;

export class Worker {
  /** How many records each run has had. */
  private records = new Map<string, number>();

  constructor(
    private cluster: Cluster,
    private api: Api,
  ) {}

  /** Takes the workflow's next run, and records the entries. `outcome` is a result, an error or what it waits for. */
  async execute(workflow: string, entries: Entry[], after: keyof typeof AFTER, outcome: string) {
    const { id, position, token, detach } = await this.lease(workflow);
    const run = `${workflow}/${id}`;
    const ending = { 6: AFTER[after], 8: SEEN, [after === 'complete' ? 10 : 9]: outcome };
    const left = [...entries];
    do {
      const batch = left.splice(0, RECORD_ENTRIES_MAX);
      const sequence = this.records.get(run) ?? 0;
      this.records.set(run, sequence + 1);
      const record = Buffer.concat([
        encode({ 1: workflow, 2: position, 3: token, 4: sequence, ...(left.length === 0 && ending) }),
        ...batch.map((it) => field(5, encodeEntry(it))),
      ]);
      const calls = batch.filter((it) => it.kind === 'called').flatMap((it, nth) => publish(run, it, nth));
      await this.cluster.commit(this.api.namespace, field(14, record), ...calls);
    } while (left.length > 0);
    await detach();
  }

  private async lease(workflow: string) {
    const stream = new Call(await this.cluster.leaderUrl(), 'Consumer/Receive');
    stream.send(field(1, encode({ 1: this.api.namespace, 2: workflow, 4: randomBytes(16), 5: 1, 12: 1 })));
    const delivery = decode(decode(await stream.receive(2))[1] as Buffer);
    // Without credit, it does not get the next run once this one is settled.
    stream.send(field(2, ''));
    await stream.receive(5);
    const detach = async () => {
      stream.send(field(4, ''));
      await stream.receive(6);
      await stream.end();
    };
    return { id: String(decode(delivery[6] as Buffer)[1]), position: delivery[1], token: delivery[2], detach };
  }
}

function publish(run: string, { name, queue, id }: Entry, nth: number): Buffer[] {
  const header = (name: string, value = '') => field(4, encode({ 1: name, 2: value }));
  const headers = [header('quorate-run', run), header('quorate-step', name)];
  const message = Buffer.concat([encode({ 1: id, 5: 'null' }), ...headers]);
  return [field(8, encode({ 1: queue, 2: message })), field(15, encode({ 1: nth, 4: name, 5: id }))];
}
