// Lets `JSON.stringify` take the client's results, which hold bigints.

function asText(value: unknown): unknown {
  return typeof value === 'bigint' ? String(value) : Array.isArray(value) ? value.map(asText) : value;
}

export function bigintsAsText(this: object): object {
  return Object.fromEntries(Object.entries(this).map(([key, value]) => [key, asText(value)]));
}

const hidden = { value: bigintsAsText, writable: true, configurable: true };

/** The result stays a plain object. */
export function printable<T extends object>(result: T): T {
  return Object.defineProperty(result, 'toJSON', hidden);
}
