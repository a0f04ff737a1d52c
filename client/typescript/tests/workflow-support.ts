import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import type { TestContext } from 'node:test';
import { Fail, type Run, type Workflow } from '@quorate/client';
import { connect, eventually } from './support';

export const DAY = 86_400_000;
export const same = <T>(value: T) => value;
export const decline = () => {
  throw new Fail('declined');
};

/** Defines a workflow with a new name, whose runs park at their first bug. */
export async function define<I = void, O = unknown>(
  t: TestContext,
  code: (run: Run, input: I) => Promise<O>,
  warnings: string[] = [],
) {
  const client = await connect(t, { onWarning: (message) => warnings.push(message) });
  const workflow = client.workflow(randomUUID(), code);
  await workflow.create({ subscription: { maxAttempts: 1 } });
  return workflow;
}

/** Replays after every record. */
export async function outcome<I, O>(workflow: Workflow<I, O>, input: I) {
  await using _worker = workflow.worker({ replayAlways: true });
  return await workflow.result(await workflow.start(input));
}

export const awaitEvent = <I, O>(workflow: Workflow<I, O>, id: string, event: string) =>
  eventually(async () => assert.equal((await workflow.show(id)).waitingFor, `event ${event}`));
