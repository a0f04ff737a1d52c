"""Short forms of common calls to confluent-kafka."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conformance.harness.common import PATIENCE, until

from harness.broker import unique


def settings(target, more=None):
    """`target` is the bootstrap servers, or settings that include them."""
    return (target if isinstance(target, dict) else {"bootstrap.servers": target}) | (more or {})


def result(futures):
    [future] = futures.values()
    return future.result(PATIENCE)


def refusal(call, *arguments, **options):
    """The code of the error that a call must raise."""
    # `pytest.raises` would keep the client alive, and reconnecting, until the next garbage collection.
    try:
        call(*arguments, **options)
    except KafkaException as raised:
        return raised.args[0].code()
    pytest.fail("not refused")


def create(target, partitions=1, config=None, name=None):
    admin, name = AdminClient(settings(target)), name or unique()
    result(admin.create_topics([NewTopic(name, partitions, config=config or {})]))
    return name


def send(producer, topic, records):
    """Takes the arguments of `produce` for each record, and returns the confirmed messages."""
    reports = []
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda *report: reports.append(report))
    assert producer.flush(PATIENCE) == 0
    for error, _ in reports:
        if error:
            raise KafkaException(error)
    return [message for _, message in reports]


def write(target, topic, values, more=None, **fields):
    return send(Producer(settings(target, more)), topic, [{"value": it, **fields} for it in values])


def consumer(target, group=None, more=None):
    # Closing waits for the pending fetch, which takes 500 ms by default.
    own = {"group.id": group or unique("g"), "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
    return closing(Consumer(settings(target, own | (more or {}))))


def take(reader, count):
    taken = []

    def poll():
        for message in reader.consume(count - len(taken), 0.05):
            if message.error():
                raise KafkaException(message.error())
            taken.append(message)
        return len(taken) == count

    until(f"{count} records", poll)
    return taken


def read_all(target, topic, partitions=1, isolation="read_committed"):
    """Reads until the client reports the end of each partition."""
    more = {"enable.partition.eof": True, "enable.auto.commit": False, "isolation.level": isolation}
    taken, ended = [], set()
    with consumer(target, more=more) as reader:
        reader.assign([TopicPartition(topic, it, 0) for it in range(partitions)])

        def poll():
            for message in reader.consume(100_000, 0.05):
                if not message.error():
                    taken.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
                else:
                    raise KafkaException(message.error())
            return len(ended) == partitions

        until("the end of the topic", poll)
    return taken


def values(messages):
    return [it.value() for it in messages]


def numbers(*bounds):
    return [b"%d" % it for it in range(*bounds)]
