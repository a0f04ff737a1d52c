// The protocol's JSON, with exact 64-bit integers. It avoids the client's codec, which is under test.

import { randomUUID } from 'node:crypto';

const MARK = randomUUID();
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, 'g');

const isBig = (token) => /^-?\d+$/.test(token) && !Number.isSafeInteger(+token);

export const parse = (line) =>
  JSON.parse(
    line.replace(STRING_OR_NUMBER, (token) => (isBig(token) ? `"${MARK}${token}"` : token)),
    (_, it) => (typeof it === 'string' && it.startsWith(MARK) ? BigInt(it.slice(MARK.length)) : it),
  );

// `JSON.stringify` pads a large whole number with zeros, which gives another integer.
const needsDigits = (it) => typeof it === 'bigint' || (Number.isInteger(it) && Math.abs(it) < 1e21);

export const stringify = (value) =>
  JSON.stringify(value, (_, it) => (needsDigits(it) ? MARK + BigInt(it) : it)).replace(MARKED, '$1');
