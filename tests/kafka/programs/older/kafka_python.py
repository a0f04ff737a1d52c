"""Usage: kafka_python.py BOOTSTRAP TOPIC produce KEY[=VALUE]... | consume LAST_OFFSET"""

import sys

from kafka import KafkaConsumer, KafkaProducer


def produce(bootstrap: str, topic: str, *records: str) -> None:
    producer = KafkaProducer(bootstrap_servers=bootstrap)
    for record in records:
        key, has_value, value = record.encode().partition(b"=")
        producer.send(topic, value if has_value else None, key).get()
    producer.close()


def consume(bootstrap: str, topic: str, last: str) -> None:
    consumer = KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=topic, auto_offset_reset="earliest")
    for record in consumer:
        print(record.offset, record.key.hex(), (record.value or b"").hex(), flush=True)
        if record.offset == int(last):
            break
    consumer.close()


{"produce": produce, "consume": consume}[sys.argv[3]](*sys.argv[1:3], *sys.argv[4:])
