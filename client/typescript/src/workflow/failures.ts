// The exceptions that end a step or a run.
import { diagnose } from '../diagnosis';

/**
 * A failure that no retry can cure, such as a declined card. It fails a step at once. If it leaves the
 * workflow's function, the steps are undone and the run fails. In a queue's handler, it parks a message that
 * is not a step.
 */
export class Fail extends Error {
  constructor(message: string, options?: ErrorOptions) {
    super(message, options);
    this.name = new.target.name;
  }
}

/** A step or a child has failed for good. */
export class StepFailed extends Fail {
  constructor(
    /** Its name with its occurrence, such as `bank#1`. */
    readonly step: string,
    /** Its last error. */
    readonly error: string,
  ) {
    super(`${step} failed: ${error}`);
  }
}

/** No signal came in time. */
export class EventTimeout extends Fail {
  constructor(readonly event: string) {
    super(`the event "${event}" did not come in time`);
  }
}

/** The run is cancelled. Its waits and all new operations reject with this. */
export class Cancelled extends Error {
  override readonly name = 'Cancelled';

  constructor() {
    super('the run is cancelled');
  }
}

/** @internal */
export const isBug = (thrown: unknown) => !(thrown instanceof Fail || thrown instanceof Cancelled);

/** @internal The reason and the stack trace for a journal. */
export function report(thrown: unknown): [reason: string, stack: string] {
  const { reason, stack } = diagnose(thrown);
  return [
    thrown instanceof Fail ? reason.replace(/^(Fail|StepFailed|EventTimeout): /, '') : reason,
    stack ?? '',
  ];
}
