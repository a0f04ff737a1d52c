/** Confirms that a message is on the disks of a majority. `JSON.stringify` gives the position as a string. */
export interface Receipt {
  /** `0n` if the message was relayed from another partition. */
  readonly position: bigint;
  /** Whether the queue already had the message, at `position`. */
  readonly duplicate: boolean;
  /** Set by a publish to a partitioned queue, but not by a transaction. */
  readonly partition?: number;
}
