import type { load as english } from '../en/load';

export const load: typeof english = {
  'load.busy': 'Перегружен',
  'load.full': 'Заполнен больше других',
  'load.hot': 'Горячее',
  'load.hotText': '{name} в одиночку перегружает узел-лидер. Разбейте самую нагруженную очередь на партиции.',
  'load.namespace': 'Пространство имён или партиция',
  'load.namespaces': 'Нагрузка пространств имён и партиций',
  'load.nodes': 'Нагрузка узлов',
  'load.perSecond': '{size}/с',
  'load.shards': 'Нагрузка шардов',
  'load.size': 'Размер',
  'load.splitText':
    'Поможет выделение {names} из шарда {source}. Чтобы выполнить его: quorate cluster rebalance --split',
  'load.title': 'Нагрузка',
  'load.traffic': 'Трафик',
};
