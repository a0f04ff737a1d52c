"""Clients that run while nodes are killed, and record what they were told."""

import itertools
import json
from collections import defaultdict

from confluent_kafka import KafkaException, Producer, TopicPartition
from conformance.harness.common import PATIENCE

from harness.broker import unique

from .clients import consumer, create, read_all, settings

PARTITIONS = 3
# Clients would back off for up to 10 s, and log every lost connection.
EAGER = {"reconnect.backoff.max.ms": 300, "log_level": 2}


def stored(bootstrap, topic, isolation="read_committed", partitions=PARTITIONS):
    """The offsets and numbers in each partition."""
    found = defaultdict(list)
    for message in read_all(bootstrap, topic, partitions, isolation):
        found[message.partition()].append((message.offset(), int(message.value())))
    return found


class Idempotent:
    """Writes increasing numbers to each partition."""

    def __init__(self, bootstrap, partitions=PARTITIONS, pause=0.005):
        self.partitions, self.pause = range(partitions), pause
        self.topic, self.sent, self.progress = create(bootstrap, partitions), 0, 0
        self.confirmed, self.errors, self.epochs = defaultdict(list), [], set()
        own = {"enable.idempotence": True, "statistics.interval.ms": 500, "stats_cb": self.note_epoch}
        self.producer = Producer(settings(bootstrap, EAGER | own))

    def note_epoch(self, statistics):
        self.epochs.add(json.loads(statistics)["eos"]["producer_epoch"])

    def report(self, error, message):
        if error:
            self.errors.append(error)
        else:
            self.confirmed[message.partition()].append((message.offset(), int(message.value())))
            self.progress = min(len(self.confirmed[it]) for it in self.partitions)

    def run(self, stop):
        while not stop.wait(self.pause):
            for partition in self.partitions:
                self.producer.produce(
                    self.topic, b"%d" % self.sent, partition=partition, on_delivery=self.report
                )
            self.sent += 1
            self.producer.poll(0)
        assert self.producer.flush(PATIENCE) == 0


class Transactional:
    """Each transaction writes its number twice to each partition, and as an offset. Every third aborts."""

    def __init__(self, bootstrap, partitions=PARTITIONS):
        self.partitions = range(partitions)
        self.bootstrap, self.topic, self.group = bootstrap, create(bootstrap, partitions), unique()
        # As docs/from-kafka.md advises: after kills in quick succession, all nodes can seem to be down.
        own = {"transactional.id": unique(), "metadata.recovery.strategy": "none"}
        self.producer = Producer(settings(bootstrap, EAGER | own))
        self.committed, self.aborted, self.stale_offsets, self.progress = [], [], [], 0

    def attempt(self, call, *arguments):
        """Returns False if the transaction has to be aborted. A fatal error ends the workload."""
        for _ in range(2):
            try:
                call(*arguments, PATIENCE)
                return True
            except KafkaException as raised:
                if raised.args[0].txn_requires_abort():
                    return False
                if not raised.args[0].retriable():
                    raise
        raise TimeoutError(call)

    def transact(self, number, member):
        self.producer.begin_transaction()
        for partition in [*self.partitions] * 2:
            self.producer.produce(self.topic, b"%d" % number, partition=partition)
        # An abort would otherwise discard the records in the client.
        assert self.producer.flush(PATIENCE) == 0
        offsets = [TopicPartition(self.topic, 0, number)]
        has_offset = self.attempt(self.producer.send_offsets_to_transaction, offsets, member)
        if has_offset and number % 3 != 2 and self.attempt(self.producer.commit_transaction):
            self.committed.append(number)
            self.progress += 1
        else:
            assert self.attempt(self.producer.abort_transaction)
            self.aborted.append(number)

    def run(self, stop):
        assert self.attempt(self.producer.init_transactions)
        with consumer(self.bootstrap, self.group, EAGER) as reader:
            for number in itertools.takewhile(lambda _: not stop.wait(0.01), itertools.count()):
                self.transact(number, reader.consumer_group_metadata())
                try:
                    [stable] = reader.committed([TopicPartition(self.topic, 0)], PATIENCE)
                except KafkaException:
                    # This call does not survive every change of the coordinator.
                    continue
                if self.committed and not stable.error and stable.offset != self.committed[-1]:
                    self.stale_offsets.append((stable.offset, self.committed[-1]))


class Member:
    """A member of a classic group, which reads committed records and commits automatically."""

    def __init__(self, bootstrap, topic, group):
        self.bootstrap, self.topic, self.group = bootstrap, topic, group
        self.read, self.changes, self.owned = defaultdict(list), [], 0

    def assigned(self, _, partitions):
        self.changes.append("assigned")
        self.owned = len(partitions)

    def revoked(self, *_):
        self.changes.append("revoked")
        self.owned = 0

    def run(self, stop):
        more = EAGER | {"heartbeat.interval.ms": 300, "auto.commit.interval.ms": 200}
        with consumer(self.bootstrap, self.group, more) as reader:
            reader.subscribe([self.topic], on_assign=self.assigned, on_revoke=self.revoked)
            while not stop.is_set():
                for message in reader.consume(1000, 0.1):
                    if message.error():
                        raise KafkaException(message.error())
                    self.read[message.partition()].append((message.offset(), int(message.value())))
