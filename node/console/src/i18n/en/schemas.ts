export const schemas = {
  'body.decoded': 'Decoded',
  'nav.schemas': 'Schemas',
  'schemas.about': '{format}, id {id}.',
  'schemas.changes': 'Marked lines differ from version {version}.',
  'schemas.cut': 'Only the first {n} subjects are shown. Use the filter to find others.',
  'schemas.empty': 'No schemas yet. This command registers one, and validates a queue’s messages with it:',
  'schemas.filter': 'Filter by subject',
  'schemas.lead': 'A subject is a named list of versions of a schema.',
  'schemas.text': 'Schema',
  'schemas.versions': 'Versions',
};
