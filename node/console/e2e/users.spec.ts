import { Api } from './support/api';
import { button, dialog, expect, expectAccessible, field, link, row, submit, test } from './support/test';

const PASSWORD = 'пароль: 12345';

test('users log in and out, and see only what they may', async ({ page, ownCluster, expectedErrors }) => {
  expectedErrors.push(/status of 40[13]/);
  const url = ownCluster.url();
  await new Api(url).stuckOrder();
  const api = new Api(url, 'default', {
    Authorization: `Basic ${Buffer.from(`admin:${PASSWORD}`).toString('base64')}`,
  });

  await page.goto(`${url}#/users`);
  await button(page, 'Create user').click();
  await field(page, 'Password').fill(PASSWORD);
  await expect(dialog(page)).not.toContainText(PASSWORD);
  await submit(page, 'Create', { Name: 'admin' });

  await expect(page.getByRole('heading', { name: 'Log in to the console' })).toBeVisible();
  await field(page, 'User').fill('admin');
  await field(page, 'Password').fill('not the password');
  await button(page, 'Log in').click();
  await expect(page.getByRole('alert')).toContainText('not accepted');
  await expectAccessible(page, 'login');
  await field(page, 'Password').fill(PASSWORD);
  await button(page, 'Log in').click();

  await button(page, 'Create user').click();
  await submit(page, 'Create', { Name: 'viewer' });
  const viewer = page.getByRole('region', { name: 'viewer' });
  await button(viewer, 'Add permissions').click();
  await field(page, 'peek').check();
  await submit(page, 'Grant', { Pattern: 'orders' });
  await button(viewer, 'Create token').click();
  await field(page, 'Name').fill('laptop');
  await button(page, 'Create').click();
  const token = await page.locator('[data-code="Token"]').innerText();
  await button(page, 'Close').click();
  await expectAccessible(page, 'users');
  expect(await api.get('users/viewer')).toMatchObject({
    grants: [{ pattern: 'orders', permissions: ['peek'] }],
    tokens: [{ name: 'laptop' }],
  });
  await link(page, 'Audit log').click();
  await expect(row(page, 'viewer').first()).toContainText('admin');

  await button(page, 'Log out').click();
  await button(page, 'Use a token').click();
  expect((await api.get('users/admin')).tokens).toEqual([]);
  await field(page, 'Token').fill(token);
  await button(page, 'Log in').click();
  await expect(page.getByRole('alert')).toContainText('You do not have permission');
  expect(await page.evaluate(() => document.cookie + JSON.stringify([localStorage, sessionStorage]))).toBe('[{},{}]');

  await page.reload();
  await link(page, 'Overview').click();
  await link(page, 'See why').click();
  await button(page, 'Redrive key').click();
  await button(dialog(page), 'Redrive').click();
  await expect(dialog(page)).toContainText('You do not have permission');
  expect((await api.stats('orders')).parked).toBe(3);
  await button(page, 'Cancel').click();
  await link(page, 'Live').click();
  await expect(page.getByText('Following', { exact: true })).toBeVisible();

  await api.call('DELETE', 'users/viewer/tokens/laptop');
  await field(page, 'User').fill('admin');
  await field(page, 'Password').fill(PASSWORD);
  await button(page, 'Log in').click();
  await link(page, 'Users').click();
  await button(row(viewer, 'orders'), 'Revoke').click();
  await submit(page, 'Revoke');
  await button(viewer, 'Set password').click();
  await submit(page, 'Save', { Password: PASSWORD });
  expect(await api.get('users/viewer')).toMatchObject({ grants: [], has_password: true });
  await button(viewer, 'Delete').click();
  await submit(page, 'Delete');
  expect((await api.get('users')).users).toHaveLength(1);
});
