import { execFileSync } from 'node:child_process';
import { describe, expect, test } from 'vitest';
import { fromBase64, hexPage, textPage, toBase64, utf8 } from './bytes';
import { eventParser } from './events';
import { prettyJson, readable, valuesAt } from './json';
import { commandLine, quote } from './shell';
import { duration, size } from './units';
import { isEditable, visible, visibleLines } from './visible';

describe('JSON', () => {
  const pretty = (text: string) =>
    prettyJson(text)
      ?.map((token) => token.text)
      .join('');

  test('keeps numbers, duplicate keys and key order', () => {
    expect(pretty('{"2":9007199254740993,"1":1.10E+400,"1":"\\u0041","e":[{},-0]}')).toBe(
      '{\n  "2": 9007199254740993,\n  "1": 1.10E+400,\n  "1": "A",\n  "e": [\n    {},\n    -0\n  ]\n}',
    );
  });

  test.each(['', '{', '[1,]', '{"a"}', '{1:2}', '01', '1 2', '"\n"', '"\\x"', '[1}', 'nul', '{} x', '\ufeff{}'])(
    'rejects %j',
    (text) => expect(pretty(text)).toBeUndefined(),
  );

  test('decodes escapes, unless that would hide text or change the value', () => {
    expect(pretty(String.raw`{"\u044f":"M\u00FCller 2026\/17 \ud83d\ude00"}`)).toBe('{\n  "я": "Müller 2026/17 😀"\n}');
    const kept = String.raw`"\\u00fc \\/ \" \u0022 \u005c \n \u0000 \u202e \ud83d"`;
    expect(pretty(kept)).toBe(kept);
  });

  test('decodes the start of JSON, but no other text', () => {
    expect(readable(String.raw`{"a":"\u00fc","b":"\u00fc\u00`)).toBe(String.raw`{"a":"ü","b":"ü\u00`);
    for (const text of [String.raw`C:\u00fc`, String.raw`[INFO] "\u00fc"`]) expect(readable(text)).toBe(text);
  });

  test('finds values by path, as they are written', () => {
    const source = '{"e":{},"a":{"n":1234567890123456789},"l":[[],{"x":1.10},"s"],"\\u00fc":null,"n":[1, 2]}';
    const paths = { 'a.n': '1234567890123456789', 'l.1.x': '1.10', 'l.2': '"s"', ü: 'null', n: '[1, 2]', e: '{}' };
    expect(valuesAt(source, [...Object.keys(paths), 'x'])).toEqual([...Object.values(paths), undefined]);
  });

  test.each(['{"n":12', '{"n":12.', '{"n":1e', '{"n":"a', '{"n":[1,'])('finds no value in the cut %j', (text) =>
    expect(valuesAt(text, ['n'])).toEqual([undefined]),
  );

  test('gives up on deep nesting', () => expect(pretty('['.repeat(30_000) + ']'.repeat(30_000))).toBeUndefined());
});

describe('shell', () => {
  test.each(['', 'a b', "it's", '$(echo x)`echo y`', '*', '~', '#', '!!', 'a\nb\n', "\x1b[2J'\\1", '\u202eя', '{a,b}'])(
    'a shell reads %j back',
    (text) => {
      expect(execFileSync('bash', ['-c', `printf '<%s>' ${quote(text)}`], { encoding: 'utf8' })).toBe(`<${text}>`);
      expect(visible(quote(text))).toBe(quote(text));
    },
  );

  test('values do not become options', () => {
    expect(commandLine('q', ['-x'], { key: '--yes', all: true, no: false })).toBe('q --key=--yes --all -- -x');
  });

  test('a NUL has no command line', () => expect(commandLine('q', ['\0'], {})).toBeUndefined());
});

test('hidden characters become symbols', () => {
  expect(visible('\x1b[0m\0\x7f\x9b\u202e\u200b\n')).toBe('␛[0m␀␡⟨U+009B⟩⟨U+202E⟩⟨U+200B⟩␊');
  expect(visibleLines('я\t\r\n')).toBe('я\t␍\n');
  expect([isEditable('a\nb'), isEditable('a\r\nb')]).toEqual([true, false]);
});

test('pages of text join up exactly', () => {
  const text = '\ufeffaя€😀'.repeat(9);
  const bytes = utf8(text);
  expect(Array.from({ length: 30 }, (_, n) => textPage(bytes, n * 5, n * 5 + 5)).join('')).toBe(text);
  expect(fromBase64(toBase64(bytes))).toEqual(bytes);
  expect(hexPage(utf8('a\0'), 0, 16)).toMatch(/^00000000 {2}61 00 +a\.$/);
});

test('units are exact', () => {
  expect([90_000, 1500, 86_400_000, 0].map(duration.write)).toEqual(['90s', '1500ms', '1d', '0']);
  expect([duration.parse('5m'), duration.parse(''), size.parse('64KiB')]).toEqual([300_000, 0, 65_536]);
});

test('events may be split anywhere', () => {
  expect([...': hi\nid: 4\n\nevent: message\ndata: {"a": 1}\nid: 5\n\n'].flatMap(eventParser())).toEqual([
    { event: '', data: '', id: '4' },
    { event: 'message', data: '{"a": 1}', id: '5' },
  ]);
});
