import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, type Page } from '@playwright/test';
import { binary } from './cluster';

export const AWKWARD = `-it's "$(echo x)" \`echo y\` \\n; * ! я`;

/** Runs the command that the page shows, and closes its dialog. */
export async function runShown(page: Page, kind: 'CLI' | 'curl' = 'CLI') {
  const line = await page.locator(`[data-code="${kind}"]`).textContent();
  // Without the address, the command would go to whatever listens on the default port.
  expect(line).toContain('http://127.0.0.1:');
  const env = { PATH: process.env.PATH, BIN: binary() };
  const { stdout } = await promisify(execFile)('bash', ['-c', `quorate() { "$BIN" "$@"; }\n${line}`], { env });
  await page.keyboard.press('Escape');
  return stdout;
}
