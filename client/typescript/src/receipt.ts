/** Confirms that a message is on the disks of a majority. `JSON.stringify` gives the position as a string. */
export interface Receipt {
  readonly position: bigint;
  /** Whether the queue already had the message, at `position`. */
  readonly duplicate: boolean;
}
