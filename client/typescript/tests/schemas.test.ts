import assert from 'node:assert/strict';
import { ConfigError, InvalidError } from '@quorate/client';
import { assertStats, setUp, test } from './support';

const order = { type: 'object', properties: { count: { type: 'integer' } } };

test('a queue refuses bodies that break its schema', async (t) => {
  const { queue } = await setUp(t);
  const standard = { '~standard': { jsonSchema: { input: () => order } } };
  const schemaId = await queue.registerSchema(standard);
  assert.equal(await queue.registerSchema(order), schemaId);
  await assert.rejects(queue.registerSchema({ '~standard': {} }), ConfigError);

  await queue.update({ schemaId });
  await queue.publish({ count: 1 });
  await assert.rejects(queue.publish({ count: 'many' }), InvalidError);
  await assertStats(queue, { length: 1 });
});
