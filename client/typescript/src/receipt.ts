/** Confirms that a message is on the disks of a majority. */
export interface Receipt {
  readonly position: bigint;
  /** Whether the queue already had the message, at `position`. */
  readonly duplicate: boolean;
}
