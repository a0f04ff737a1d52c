import type { partitions as english } from '../en/partitions';

export const partitions: typeof english = {
  'partition.all': 'Все партиции',
  'partition.choose': 'В каждой партиции своя нумерация сообщений. Выберите партицию, чтобы увидеть их.',
  'partition.count': '{n#партиция/партиции/партиций}',
  'partition.countHint': 'От 2 до 1024, если очереди мало одного сервера. Число можно увеличить, но не уменьшить.',
  'partition.inTransit': 'В пути',
  'partition.incomplete': 'неполные данные',
  'partition.named': 'Партиция {k}',
  'partition.one': 'Партиция',
  'partition.only': 'Это затронет только партицию {k}.',
  'partition.shards': 'Шарды',
  'partition.shardsHint':
    'Если пространству имён нужны новые партиции: сколько шардов они займут. 1 — без новых шардов.',
  'partition.title': 'Партиции',
  'partition.unavailable': 'В цифрах не учтены партиции, которые не отвечают: {list}.',
  'publish.inTransit': 'Сохранено. Сообщение будет доставлено, когда его партиция станет доступна.',
  'publish.relayed': 'Сохранено в своей партиции.',
  'why.in_transit': '{n#сообщение ждёт/сообщения ждут/сообщений ждут} пересылки в другую партицию.',
  'why.unavailable': 'Её лидер не отвечает.',
};
