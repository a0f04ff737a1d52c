// One execution of a run: passes operations to the engine, and its events to the code.
import { setImmediate } from 'node:timers/promises';
import { type Codec, decode, encode, json } from '../codec';
import type { Engine } from '../engine';
import { ConfigError, EncodeError } from '../errors';
import { ignore, invalid } from '../failure';
import type { Job } from '../job';
import type { Span } from '../packer';
import { Cancelled, Fail, report } from './failures';
import type { OpenTask } from './operation';
import { currentScope, guardPromises, Scope } from './scope';
import { type Report, runningStep, Step } from './step';
import type { Body, Prepared } from './steps';

/** The result of an operation. */
export type Resolution =
  | [kind: 'value' | 'timeout' | 'cancelled', op: number]
  | [kind: 'skipped', op: number, reason: string]
  | [kind: 'failed', op: number, step: string, error: string];

type Event =
  | Resolution
  | [kind: 'execute', op: number, name: string, id: string, attempt: number]
  | [kind: 'undo', op: number]
  | [kind: 'stop', op: number];

export interface Code {
  start: (execution: Execution, input: unknown) => unknown;
  input: Codec<unknown>;
}

const FOREIGN_AWAIT =
  'the workflow awaits something that is not one of its operations; move that into a step, or use run.sleep';

const PAUSED_BRANCH =
  'the workflow awaits work of a branch that has lost in run.any, or something that is not one of its operations; ' +
  'share such work as an operation: const shared = run.all([() => helper()])';

/** A wait that is left open would take a signal that nothing reads. A journal keeps 256 bytes of this. */
const sharedWait = (event: string) =>
  `the event "${event}" could lose a signal beside other work; use run.any or run.all, with run.sleep as a timer. ` +
  'Pass functions, not started promises: await run.all([() => helper(), () => run.event(name).then(f)])';

/** Limits the memory for warnings, whose text may have names that depend on the input. */
const WARNINGS_MAX = 100;
const warned = new WeakMap<Code, Set<string>>();

export class Execution {
  readonly listeners = new Map<number, (resolution: Resolution, data: Uint8Array) => void>();
  readonly scope = new Scope();
  /** The open waits for events, with the names of those. */
  readonly waits = new Map<{ readonly canBeLeftOpen: boolean }, string>();
  readonly tasks = new Set<OpenTask>();
  id = '';
  key: Uint8Array = new Uint8Array();
  readonly #bodies = new Map<number, Body>();
  readonly #undos = new Map<number, Prepared>();
  readonly #attempts = new Map<Step, Promise<void>>();
  /** Whether the code is reacting to a result. At other times, something else has woken it. */
  #isTurn = false;
  #isStopped = false;
  #ending: { kind: 'return' | 'restart'; data: Buffer } | undefined;

  /** Without a job, the run is only checked. */
  constructor(
    readonly engine: Engine,
    readonly handle: readonly [number, number],
    readonly code: Code,
    readonly job?: Job,
  ) {}

  #post<T>(request: unknown, data?: Buffer): T {
    return this.engine.callNow<T>('run', [this.handle, request], data).value;
  }

  /** Makes a request of the running code. Returns `undefined` if the code must not continue. */
  request<T>(request: unknown, data?: Buffer): T | undefined {
    if (!this.#mayContinue()) return undefined;
    const reply = this.guard(() => this.#post<T | 'stopped' | 'cancelled'>(request, data));
    if (reply === 'cancelled') throw new Cancelled();
    if (reply !== 'stopped') return reply;
    this.#isStopped = true;
    return undefined;
  }

  /** Makes a refused argument a bug. If the code could catch it, it would skip the operation. */
  guard<T>(work: () => T): T {
    try {
      return work();
    } catch (thrown) {
      if (thrown instanceof ConfigError || thrown instanceof EncodeError) this.endWithBug(thrown);
      throw thrown;
    }
  }

  skipSignal(op: number, error: unknown): void {
    const [reason] = report(error);
    if (this.job) this.engine.warn(`in the run "${this.id}", ${reason}`);
    this.#post({ skip_signal: [op, reason] });
  }

  #mayContinue(): boolean {
    if (runningStep.getStore()) throw invalid("only the workflow's own code can use `run`; a step cannot");
    // A run that has suspended can no longer be parked.
    if (!this.#isTurn && this.#isStopped) this.warn(FOREIGN_AWAIT);
    if (!this.#isTurn) this.endWithBug(invalid(FOREIGN_AWAIT));
    return !this.#isStopped && this.#ending?.kind !== 'restart';
  }

  issue(step: Prepared, undo: Prepared | undefined): number | undefined {
    const op = this.request<number>({ step: [step.name, { ...step.wire, has_undo: !!undo }] }, step.data);
    if (op !== undefined && step.body) this.#bodies.set(op, step.body);
    if (op !== undefined && undo) this.#undos.set(op, undo);
    return op;
  }

  /** Takes effect at the end of the turn, when it is known what the code has left behind. */
  endWith(kind: 'return' | 'restart', value: unknown): void {
    if (!this.#mayContinue()) return;
    const data = Buffer.from(encode(kind === 'return' ? json() : this.code.input, value ?? null));
    this.#ending ??= { kind, data };
  }

  /** For what may be intended, so it is logged once and not for every run. */
  warn(problem: string): void {
    const known = warned.get(this.code) ?? new Set<string>();
    if (!this.job || known.has(problem) || known.size >= WARNINGS_MAX) return;
    warned.set(this.code, known.add(problem));
    this.engine.warn(`in the run "${this.id}", ${problem}`);
  }

  endWithBug(thrown: unknown): void {
    if (this.#isStopped) return;
    const failure = report(thrown);
    if (this.job) this.engine.warn(`the code of the run "${this.id}" failed: ${failure[0]}`, thrown);
    this.#end({ bug: failure });
  }

  #end(ending: unknown, data?: Buffer): void {
    this.#isStopped = true;
    this.#post({ end: ending }, data);
  }

  /** Returns the mismatch or bug that a check has found. */
  closeCheck(): string | undefined {
    const problem = this.#post<string | null>('close');
    return problem === null || problem === 'stopped' ? undefined : problem;
  }

  /** Runs the code until the execution stops. */
  async drive(): Promise<void> {
    const unguard = guardPromises();
    try {
      await this.#turn(() => void currentScope.run(this.scope, () => this.#runCode().catch(ignore)));
      for (;;) {
        const next = this.engine.call<Event>('run.next', this.handle, undefined, this.job?.signal);
        const { value: event, data } = await next;
        if (event[0] === 'stop') return;
        if (event[0] === 'execute') this.#execute(event[1], event[2], event[3], event[4]);
        else if (event[0] === 'undo') this.#undo(event[1]);
        else await this.#resolve(event, data);
      }
    } finally {
      this.#isStopped = true;
      unguard();
      // The worker keeps the run's key blocked until its steps have ended.
      for (const step of this.#attempts.keys()) step.abort(this.job?.signal.reason);
      await Promise.all(this.#attempts.values());
    }
  }

  /** All promise callbacks run before the next macrotask, so the code is then blocked. */
  async #turn(wake: () => void): Promise<void> {
    this.#isTurn = true;
    wake();
    await setImmediate();
    if (!this.#isStopped) this.#endTurn();
    this.#isTurn = false;
  }

  #endTurn(): void {
    try {
      if (!this.#ending) {
        for (const [wait, event] of this.waits) if (wait.canBeLeftOpen) throw invalid(sharedWait(event));
        if (this.listeners.size === 0 && this.scope.hasPausedBranch) throw invalid(PAUSED_BRANCH);
        if (this.#hasStuckBranch()) throw invalid(this.scope.hasPausedBranch ? PAUSED_BRANCH : FOREIGN_AWAIT);
        return;
      }
      const { kind, data } = this.#ending;
      const loose = this.scope.findLooseEnd();
      const ended = `the workflow ${kind}ed, but`;
      if (loose?.hasFailed)
        throw invalid(`${ended} something that it never awaited has failed: ${loose.text}`);
      if (loose) this.warn(`${ended} ${loose.text}`);
      this.#end({ [kind]: [0, data.length] }, data);
    } catch (thrown) {
      this.endWithBug(thrown);
    }
  }

  /** A branch may await a plain promise, such as a lock, only while other code is left to resolve it. */
  #hasStuckBranch(): boolean {
    let isAnyIdle = false;
    for (const task of this.tasks) {
      if (task.mayWakeOthers) return false;
      isAnyIdle ||= task.isIdle;
    }
    return isAnyIdle;
  }

  async #runCode(): Promise<void> {
    type Described = { id: string; key: Span; input: Span } | 'stopped';
    const { value: run, data } = this.engine.callNow<Described>('run', [this.handle, 'describe']);
    if (run === 'stopped') return;
    this.id = run.id;
    this.key = data.subarray(...run.key);
    try {
      const input = decode(this.code.input, data.subarray(...run.input), 'the input');
      this.endWith('return', await this.scope.call(() => this.code.start(this, input)));
    } catch (thrown) {
      if (!this.#mayContinue()) return;
      if (thrown instanceof Cancelled) this.#end('cancelled');
      else if (thrown instanceof Fail) this.#end({ fail: report(thrown) });
      else this.endWithBug(thrown);
    }
  }

  async #resolve(resolution: Resolution, data: Uint8Array): Promise<void> {
    const op = resolution[1];
    const listener = this.listeners.get(op);
    this.listeners.delete(op);
    this.#bodies.delete(op);
    if (listener) await this.#turn(() => listener(resolution, data));
  }

  #undo(of: number): void {
    const { name, wire, data, body } = this.#undos.get(of)!;
    this.#undos.delete(of);
    try {
      const op = this.#post<number>({ step: [name, { ...wire, has_undo: false }] }, data);
      if (body) this.#bodies.set(op, body);
    } catch (error) {
      this.#end({ bug: report(error) });
    }
  }

  #execute(op: number, name: string, id: string, attempt: number): void {
    const step = new Step(this.job!, this.id, name, id, attempt);
    const ended = step
      .execute(this.engine, this.#bodies.get(op)!)
      .then((outcome) => {
        // The code can no longer see this failure, and a restart also erases it from the journal.
        if (this.#ending && 'fail' in outcome[0]) {
          this.engine.warn(`the step ${name} of the run "${this.id}" failed after the workflow had ended`);
        }
        this.#complete(op, outcome);
      })
      .catch((error) => this.#complete(op, [{ retry: [report(error), null] }]))
      .catch(ignore) // the client is closed
      .finally(() => this.#attempts.delete(step));
    this.#attempts.set(step, ended);
  }

  #complete(op: number, [outcome, data]: Report): void {
    this.#post({ complete: [op, outcome] }, data);
  }
}
