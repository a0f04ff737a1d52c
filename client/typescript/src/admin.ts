import { signalOf } from './check';
import type { Engine } from './engine';
import type { CallOptions } from './waiting';

export type Admin = <T>(action: unknown, options?: CallOptions, data?: Buffer) => Promise<T>;

/** Runs set-up actions on a namespace, a queue or a subscription. */
export function admin(engine: Engine, queue = '', subscription = ''): Admin {
  return async <T>(action: unknown, options?: CallOptions, data?: Buffer) =>
    (await engine.call<T>('admin', [queue, subscription, action], data, signalOf(options))).value;
}
