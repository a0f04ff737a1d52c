import type { Command } from '../api/commands/command';
import type { EventName } from '../api/commands/events';
import type { Source, UnparkRequest } from '../api/types';

/** An action that needs no input, only consent. */
export interface Question {
  title: string;
  text: string;
  verb: string;
  command: Command;
  /** Replaces sending the command. It may return the text that reports success. */
  perform?: () => Promise<string | void>;
  danger?: boolean;
  /** What the user has to type first. */
  typeName?: string;
  ondone?: () => void;
}

export interface Unparking {
  action: 'redrive' | 'discard';
  source: Source;
  selection: UnparkRequest;
}

/** Dialogs live above the screens, so that a poll that removes their button does not close them. */
export const feedback = $state<{ question?: Question; unparking?: Unparking; signalling?: EventName; notice?: string }>(
  {},
);

export function ask(question: Question) {
  feedback.question = question;
}

export function askToUnpark(action: Unparking['action'], source: Source, selection: UnparkRequest = {}) {
  feedback.unparking = { action, source, selection };
}

export function askToSignal(event: EventName) {
  feedback.signalling = event;
}

let timer: ReturnType<typeof setTimeout>;

export function notify(text: string) {
  feedback.notice = text;
  clearTimeout(timer);
  timer = setTimeout(() => (feedback.notice = undefined), 5000);
}
