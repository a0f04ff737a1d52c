// What the TypeScript workers share.
import { DatabaseSync } from 'node:sqlite';

const database = new DatabaseSync(`${process.env.QUORATE_CHAOS_DIR}/shop.db`);
// A paused process can hold the lock for a long time, and the file is temporary.
database.exec('PRAGMA busy_timeout = 60000; PRAGMA synchronous = OFF');

/** Runs and commits one statement in the run's database. */
export function sql(statement: string, ...values: (string | number)[]): void {
  database.prepare(statement).run(...values);
}
