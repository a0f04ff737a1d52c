// Builds the package. Each argument names a step. Output goes to standard error, since callers of
// `npm pack` read the tarball's name from standard output.
import { execFileSync, execSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import fs from 'node:fs';

process.chdir(`${import.meta.dirname}/..`);
const stdio = ['ignore', 2, 2];

/** Leaves current output alone, because another program may be using it. */
function ifChanged(stamp, inputs, build) {
  const hash = createHash('sha256');
  for (const file of inputs) hash.update(file).update(fs.readFileSync(file));
  const digest = hash.digest('hex');
  if (fs.existsSync(stamp) && fs.readFileSync(stamp, 'utf8') === digest) return;
  build();
  fs.writeFileSync(stamp, digest);
}

/** Renames, because writing to a loaded library crashes the process that loaded it. */
function placeAddon(library) {
  const partial = `addon/${process.pid}.partial`;
  fs.mkdirSync('addon', { recursive: true });
  fs.copyFileSync(library, partial);
  fs.renameSync(partial, `addon/${process.platform}-${process.arch}.node`);
}

const steps = {
  install() {
    // The options of an enclosing `npm pack` are inherited.
    const command = 'npm ci --include=dev --dry-run=false --prefer-offline --no-audit --no-fund';
    ifChanged('node_modules/.stamp', ['package-lock.json'], () => execSync(command, { stdio }));
  },
  compile() {
    const names = fs.readdirSync('src', { recursive: true }).filter((name) => name.endsWith('.ts'));
    const sources = names.map((name) => `src/${name}`);
    ifChanged('dist/.stamp', ['package-lock.json', 'tsconfig.json', ...sources], () => {
      fs.rmSync('dist', { recursive: true, force: true });
      execFileSync(process.execPath, ['node_modules/@typescript/native/bin/tsc'], { stdio });
    });
  },
  'copy-addon'() {
    const extension = process.platform === 'darwin' ? 'dylib' : 'so';
    placeAddon(`${process.env.QUORATE_NATIVE_DIR}/libquorate_typescript.${extension}`);
  },
  'build-addon'() {
    const command = 'cargo build --locked --profile binding -p quorate-typescript';
    const options = { stdio: ['ignore', 'pipe', 2], encoding: 'utf8', maxBuffer: 2 ** 26 };
    const lines = execSync(`${command} --message-format json-render-diagnostics`, options).trim().split('\n');
    const built = lines.map((line) => JSON.parse(line));
    placeAddon(built.findLast(({ target }) => target?.kind.includes('cdylib')).filenames[0]);
  },
  licenses() {
    for (const name of ['LICENSE-APACHE', 'LICENSE-MIT']) fs.copyFileSync(`../../${name}`, name);
  },
};

for (const name of process.argv.slice(2)) steps[name]();
