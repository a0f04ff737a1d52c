// The protocol's JSON, with exact 64-bit integers. It avoids the client's codec, which is under test.

const isBig = (source) => /^-?\d+$/.test(source) && !Number.isSafeInteger(+source);

export const parse = (line) =>
  JSON.parse(line, (_, it, { source }) => (typeof it === 'number' && isBig(source) ? BigInt(source) : it));

// `JSON.stringify` pads a large whole number with zeros, which gives another integer.
const needsDigits = (it) => typeof it === 'bigint' || (Number.isInteger(it) && Math.abs(it) < 1e21);

export const stringify = (value) =>
  JSON.stringify(value, (_, it) => (needsDigits(it) ? JSON.rawJSON(BigInt(it)) : it));
