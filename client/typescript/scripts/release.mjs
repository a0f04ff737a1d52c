// Packs an unpacked tarball again, for publishing: node release.mjs PACKAGE DESTINATION
// Its manifest lists the platforms of its addons, so that npm refuses to install it on others.
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { basename, resolve } from 'node:path';

const [folder, destination] = process.argv.slice(2).map((path) => resolve(path));
process.chdir(folder);

const manifest = JSON.parse(fs.readFileSync('package.json', 'utf8'));
for (const key of ['private', 'scripts', 'devDependencies', 'prettier']) delete manifest[key];
// Scoped packages are otherwise published as private.
manifest.publishConfig = { access: 'public' };

const platforms = fs.readdirSync('addon').map((file) => basename(file, '.node').split('-'));
manifest.os = [...new Set(platforms.map(([os]) => os))];
manifest.cpu = [...new Set(platforms.map(([, cpu]) => cpu))];
// On macOS, npm rejects any package that names a libc.
manifest.libc = manifest.os.includes('darwin') ? undefined : ['glibc'];

fs.writeFileSync('package.json', `${JSON.stringify(manifest, null, 2)}\n`);
execFileSync('npm', ['pack', '--loglevel', 'warn', '--pack-destination', destination], { stdio: 'inherit' });
