import assert from 'node:assert/strict';
import ts from 'typescript';
import { readFileSync, writeFileSync } from 'node:fs';
import { root } from './server';
import { internal, test } from './support';

/** A line for each export, base type and member. */
function* publicApi(module: string): Generator<string> {
  const entry = `${root}/dist/${module}.d.ts`;
  const program = ts.createProgram([entry], { noLib: true, types: [] });
  const [checker, printer] = [program.getTypeChecker(), ts.createPrinter({ removeComments: true })];
  const print = (it: ts.Node) =>
    printer
      .printNode(ts.EmitHint.Unspecified, it, it.getSourceFile())
      .replace(/\s+/g, ' ')
      .replace(/^export (declare )?|;$/g, '');
  for (const name of Object.keys(internal(module))) yield `${name}: value`;
  for (const symbol of checker.getExportsOfModule(
    checker.getSymbolAtLocation(program.getSourceFile(entry)!)!,
  )) {
    const target = symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
    for (const it of target.declarations!) {
      const parts =
        ts.isClassDeclaration(it) || ts.isInterfaceDeclaration(it)
          ? [
              ...(it.typeParameters ?? []).map((type) => `<${print(type)}>`),
              ...(it.heritageClauses ?? []).flatMap(({ types }) => types.map((type) => `is ${print(type)}`)),
              ...it.members.map(print).filter((member) => !/^#?private/.test(member)),
            ]
          : [print(it)];
      yield* parts.map((part) => `${symbol.name}: ${part}`);
    }
  }
}

/** Versions of the compiler differ in how they quote an inferred type. */
const singleQuoted = (line: string) => line.replaceAll('"', "'");

// Additions pass, and `QUORATE_GOLDEN=write` records them; nothing removes a line.
test('the released API is kept', () => {
  const path = `${root}/../../tests/released/typescript-api.txt`;
  const found = new Set([...publicApi('index'), ...publicApi('testing')].map(singleQuoted));
  const gone = readFileSync(path, 'utf8')
    .split('\n')
    .filter((line) => line && !found.has(singleQuoted(line)));
  assert.deepEqual(gone, [], `released programs depend on these; keep them:\n${gone.join('\n')}`);
  if (process.env.QUORATE_GOLDEN === 'write') writeFileSync(path, `${[...found].sort().join('\n')}\n`);
});
