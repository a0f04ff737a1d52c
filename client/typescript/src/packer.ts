/** The start and end of some bytes in the buffer of a call or reply. */
export type Span = [start: number, end: number];

const EMPTY = Buffer.alloc(0);

/** Builds the buffer of a call. It copies, so callers may reuse their own buffers at once. */
export class Packer {
  #buffer = EMPTY;
  length = 0;

  add(bytes: string | Uint8Array): Span {
    const start = this.length;
    const end = start + Buffer.byteLength(bytes);
    if (end > this.#buffer.length) {
      const larger = Buffer.allocUnsafe(Math.max(end, 4 * start));
      this.#buffer.copy(larger, 0, 0, start);
      this.#buffer = larger;
    }
    if (typeof bytes === 'string') this.#buffer.write(bytes, start);
    else this.#buffer.set(bytes, start);
    this.length = end;
    return [start, end];
  }

  get data(): Buffer | undefined {
    return this.length > 0 ? this.#buffer.subarray(0, this.length) : undefined;
  }
}
