"""Partitioned queues. Positions and tokens repeat between partitions, which no client may confuse."""

import uuid
from typing import Any

from harness.cluster import Cluster
from harness.common import HOUR_MS, b64, pick, until
from harness.driver import Driver, ack, fails, publish, put
from harness.queue import Queue

# A key for each partition, by Kafka's hash.
KEYS = ["fay", "ivan", "bob", "anna"]


class Partitioned(Queue):
    """The client creates it, with four partitions in one shard."""

    def __init__(self, cluster: Cluster, client: Driver) -> None:
        self.cluster, self.name = cluster, f"q{uuid.uuid4().hex[:12]}"
        assert client.call("create", queue=self.name, order="key", lease_ms=HOUR_MS, partitions=4, shards=1)


def keyed(rounds: int) -> list[dict[str, Any]]:
    return [{"value": number, "key": b64(key)} for number in range(rounds) for key in KEYS]


def by_partition(deliveries: list[dict[str, Any]]) -> list[list[int]]:
    return [[it["value"] for it in deliveries if it["partition"] == partition] for partition in range(4)]


def test_each_key_keeps_its_partition_and_order(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    places = [pick(it, "position", "partition") for it in client.publish_many(queue, keyed(5))]
    assert places == [(position, partition) for position in range(1, 6) for partition in range(4)]
    assert client.call("stats", queue=queue.name)["ready"] == 20
    client.consumer(queue)
    held = [client.next() for _ in KEYS]
    assert sorted(pick(it, "partition", "key") for it in held) == list(enumerate(map(b64, KEYS)))
    client.settle(held[0], "retry", after_ms=30)
    done = [client.settle(it) for it in held[1:]] + [client.settle(client.next()) for _ in range(17)]
    assert by_partition(done) == [[0, 1, 2, 3, 4]] * 4
    queue.has(acknowledged=20, failed=1, length=0)


def test_an_explicit_partition_overrides_the_key(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    assert client.publish(queue, 1, key=b64(KEYS[0]), partition=3)["partition"] == 3
    client.consumer(queue)
    assert pick(client.next(), "partition", "headers") == (3, {})


def test_a_consumer_with_credit_1_drains_every_partition(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    client.publish_many(queue, keyed(3))
    client.consumer(queue, prefetch=1)
    done = [client.settle(client.next()) for _ in range(12)]
    assert by_partition(done) == [[0, 1, 2]] * 4
    assert {it["attempt"] for it in done} == {1}
    queue.has(acknowledged=12, failed=0)


def test_a_step_publishes_to_the_partition_of_another_key(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    client.publish(queue, "debit", key=b64(KEYS[1]))
    client.worker(queue)
    step = publish(queue, None) | {"message": {"value": "credit", "key": b64(KEYS[2])}}
    assert client.finish(client.job(), "commit", steps=[step])["partition"] == 1
    assert pick(client.finish(client.job()), "value", "partition") == ("credit", 2)
    queue.reaches(acknowledged=2, length=0)


def test_keys_beside_a_partitioned_lease_need_the_local_client(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    client.publish(queue, 1, key=b64(KEYS[2]))
    client.worker(queue)
    client.finish(client.job(), "commit", steps=[put(queue.name, "shared")])
    job = client.job()
    assert job["attempt"] == 2
    client.finish(job, "commit", steps=[put(queue.name, "local")], local=True)
    entry = until("the local key", lambda: client.call("get", key=queue.name, partition=2))
    assert (entry["value"], cluster.entries(queue.name)) == (b64("local"), {})
    queue.has(acknowledged=1, failed=1)


def test_a_transaction_cannot_span_partitions(cluster: Cluster, client: Driver) -> None:
    queue = Partitioned(cluster, client)
    client.publish_many(queue, keyed(1))
    client.consumer(queue)
    first, second, *_ = sorted((client.next() for _ in KEYS), key=lambda it: it["partition"])
    # Partition 0 is no exception, although the unbound keys are there.
    for step in (ack(second), put(queue.name, "shared")):
        with fails("CROSS_PARTITION"):
            client.commit(ack(first), step)
    queue.has(leased=4)
    client.commit(ack(second))
    client.settle(first)
    queue.has(acknowledged=2)
