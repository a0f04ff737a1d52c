export const schemas = {
  'body.decoded': 'По схеме',
  'nav.schemas': 'Схемы',
  'schemas.about': '{format}, идентификатор {id}.',
  'schemas.changes': 'Отмеченные строки отличаются от версии {version}.',
  'schemas.cut': 'Показаны только первые субъекты: {n}. Остальные можно найти фильтром.',
  'schemas.empty': 'Схем пока нет. Эта команда регистрирует схему и проверяет по ней сообщения очереди:',
  'schemas.filter': 'Фильтр по субъекту',
  'schemas.lead': 'Субъект — это именованный список версий схемы.',
  'schemas.text': 'Схема',
  'schemas.versions': 'Версии',
};
