import assert from 'node:assert/strict';
import { ConfigError, InvalidError } from '@quorate/client';
import { assertStats, setUp, test } from './support';

const order = { type: 'object', properties: { count: { type: 'integer' } } };

test('a queue refuses bodies that break its schema', async (t) => {
  const { queue } = await setUp<object>(t);
  const standard = { '~standard': { jsonSchema: { input: () => order } } };
  const id = await queue.enforceSchema(standard);
  assert.equal(await queue.enforceSchema({ ...order, additionalProperties: false }), id);
  await assert.rejects(queue.enforceSchema({ '~standard': {} }), ConfigError);

  await queue.publish({ count: 1 });
  await assert.rejects(queue.publish({ count: 'many' }), InvalidError);
  await assertStats(queue, { length: 1 });
});

test('a generated JSON Schema is registered as it is', async (t) => {
  const { queue } = await setUp<object>(t);
  const generated = { $schema: 'https://json-schema.org/draft/2020-12/schema', ...order };
  await queue.enforceSchema(Object.defineProperty(generated, '~standard', { value: {} }));
  await queue.publish({ count: 1, more: true });
  await assertStats(queue, { length: 1 });
});
