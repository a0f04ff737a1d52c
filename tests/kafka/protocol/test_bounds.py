"""Many clients, large batches and costly questions. See ../overload for generated requests."""

import os
import select
import time

import pika
import pytest

from .clients import numbers
from .secured import PASSWORD
from .tenants import Tenant, keyed, send_share_fetch, with_users
from .wire import Code, batch, frame, records, settled


@pytest.fixture
def alone():
    """A namespace on a node of its own, whose CPU time and budgets no other test uses."""
    with with_users() as cluster, Tenant(cluster) as tenant:
        yield tenant


def test_share_consumers_of_many_partitions_all_get_records(alone):
    topic_id, links = alone.create("t", 64), {f"g{it}": alone.connect() for it in range(40)}
    for group in links:
        alone.share(group, "t")
    alone.write("t", batch(b"job"), 64)
    # The node finds all requests at once.
    alone.node.pause()
    for group, link in links.items():
        send_share_fetch(link, group, topic_id, 64)
    alone.node.resume()
    for link in links.values():
        [topic] = link.receive().responses
        assert {it for partition in topic.partitions for it in records(partition)} == {(0, b"job")}
    alone.http("PUT", "queues/q", {})
    alone.http("POST", "queues/q/messages", "native")
    assert len(alone.http("POST", "queues/q/receive", {"wait_ms": 30_000})["messages"]) == 1


@pytest.mark.full
def test_idle_fetches_leave_watches_to_other_namespaces(alone):
    alone.create("wide", 256)
    partitions = [{"partition": it, "partition_max_bytes": 1000} for it in range(256)]
    request = frame(
        "Fetch", 4, max_wait_ms=30_000, min_bytes=1, topics=[{"topic": "wide", "partitions": partitions}]
    )
    with Tenant(alone.cluster) as neighbour:
        neighbour.create("t")
        neighbour.write("t", batch(b"value"))
        idle = [alone.connect().socket for _ in range(256)]
        for socket in idle:
            socket.sendall(request)
        while not select.select(idle, [], [], 0.5)[0]:
            assert records(neighbour.link.fetch("t", wait_ms=100)) == [(0, b"value")]


def test_a_costly_pattern_is_matched_once(alone):
    for nth in range(10):
        alone.create(f"{nth:a>200}")
    wanted, answers = alone.create("match"), []
    fields = {"group_id": "g", "member_id": "m", "rebalance_timeout_ms": 60_000, "topic_partitions": []}

    def beat(**more):
        answers.append(alone.link.call("ConsumerGroupHeartbeat", 1, **fields, **more))
        return answers[-1].error_code

    before = alone.cpu_seconds()
    assert settled(lambda: beat(subscribed_topic_regex="(?:(?:.*){20}){20}h")) == Code.NONE
    joined = alone.cpu_seconds()
    for _ in range(10):
        assert beat(member_epoch=answers[-1].member_epoch) == Code.NONE
    assert alone.cpu_seconds() - joined < joined - before
    assert {it.topic_id for one in answers if one.assignment for it in one.assignment.topic_partitions} == {
        wanted
    }


def test_the_largest_timestamp_is_found_without_reading_the_partition(alone):
    def cost(topic, count):
        alone.create(topic)
        # Times rise, as they do in most topics, so an index of them skips nothing.
        for nth in range(count):
            alone.write(topic, batch(*[bytes(300)] * 100, times=[now + nth] * 100))
        before = alone.cpu_seconds()
        for _ in range(50):
            found = alone.link.offset_at(topic, -3)
            assert (found.offset, found.timestamp) == (100 * (count - 1), now + count - 1)
        return alone.cpu_seconds() - before

    now = int(time.time() * 1000)
    assert cost("long", 100) < 4 * cost("short", 1) + 0.1


def test_a_latest_per_key_queue_takes_the_default_batch_of_librdkafka(tenant):
    tenant.http("PUT", "queues/q", {"retain": {"latest_per_key": True}})
    assert tenant.link.produce("q", keyed([(it, b"v") for it in numbers(10_000)])) == (Code.NONE, 0)
    assert tenant.offsets("q") == list(range(10_000))


def test_headers_beyond_an_amqp_frame_are_left_out_and_counted(tenant, amqp_address):
    tenant.http("PUT", "queues/q", {})
    sizes = {"huge": 500_000, "fits": 70_000, "beyond": 70_000, "small": 2}
    headers = {name: os.urandom(size // 2).hex() for name, size in sizes.items()}
    tenant.write("q", keyed([(b"key", b"body")], [(name, it.encode()) for name, it in headers.items()]))
    parameters = pika.URLParameters(f"amqp://{amqp_address}/{tenant.name}")
    parameters.credentials = pika.PlainCredentials("root", PASSWORD)
    with pika.BlockingConnection(parameters) as connection:
        _, properties, body = next(connection.channel().consume("q"))
    got = properties.headers
    assert [name for name in headers if got.get(name) == headers[name]] == ["fits", "small"]
    assert (got["x-quorate-omitted-headers"], got["x-quorate-key"], body) == (2, "key", b"body")
