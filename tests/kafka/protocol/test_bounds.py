"""Many clients, large batches and costly questions. See ../overload for generated requests."""

import os
import select
import socket
import struct
import time
import zlib

import pika
import pytest
from conformance.harness.common import until
from kafka.record.util import calc_crc32c

from .clients import numbers
from .secured import PASSWORD
from .tenants import Tenant, join_classic, keyed, send_share_fetch, with_users
from .wire import Code, Transaction, batch, batches, frame, records, settled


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
        for one in idle:
            one.sendall(request)
        while not select.select(idle, [], [], 0.5)[0]:
            assert records(neighbour.link.fetch("t", wait_ms=100)) == [(0, b"value")]


def test_stalled_uploads_do_not_block_produce(alone):
    alone.create("t")
    request = frame("SyncGroup", 1, group_id="g", assignments=[{"assignment": bytes(1_000_000)}])
    stalled = [alone.connect() for _ in range(4)]
    for link in stalled:
        # The first response shows that the node has reached the second request.
        link.socket.sendall(frame("ApiVersions", 0) + request[:100])
        link.read_frame()
    alone.write("t", batch(bytes(100_000)))
    # The batch did not have to wait until the node closed one of them.
    for link in stalled:
        link.socket.sendall(request[100:])
        assert link.read_frame()


def narrow_connection(address, timeout):
    """With the defaults of loopback, the kernel would buffer a whole response."""
    narrow = socket.socket()
    narrow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    narrow.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    narrow.settimeout(timeout)
    narrow.connect(address)
    return narrow


def test_unread_responses_do_not_block_produce(alone, monkeypatch):
    joined = join_classic(alone.link, "g")
    who = {"group_id": "g", "generation_id": joined.generation_id, "member_id": joined.member_id}
    assignments = [{"member_id": joined.member_id, "assignment": bytes(1_000_000)}]
    assert alone.link.call("SyncGroup", 1, assignments=assignments, **who).error_code == Code.NONE
    with monkeypatch.context() as patch:
        patch.setattr(socket, "create_connection", narrow_connection)
        unread = [alone.connect() for _ in range(300)]
    with Tenant(alone.cluster) as neighbour:
        neighbour.create("t")
        for link in unread:
            link.send("SyncGroup", 1, **who)
            # Waits until the response begins or the connection closes.
            link.socket.recv(1, socket.MSG_PEEK)
        neighbour.write("t", batch(bytes(100_000)))
    # The batch did not have to wait until the node gave up on the oldest response.
    assert len(unread[0].receive().assignment) == 1_000_000


@pytest.mark.full
def test_a_long_aborted_gap_is_passed_behind_a_busy_partition(tenant):
    # One read looks at 5,000 batches.
    link, gap, offsets = tenant.link, 5100, {"busy": 0, "t": 0}
    for topic in offsets:
        tenant.create(topic)
    own = Transaction(link, "id", "t")
    own.begin()
    for first in range(0, gap, 100):
        for nth in range(first, first + 100):
            link.send_batch(
                "t", batch(b"x", by=own.by, sequence=nth, transactional=True), transactional_id="id"
            )
        assert {link.receipt()[0] for _ in range(100)} == {Code.NONE}
    assert own.end(False) == Code.NONE
    until("the abort", lambda: link.offset_at("t", -1, committed=True).offset == gap)
    tenant.write("t", batch(b"wanted"))
    got = []
    for _ in range(5):
        tenant.write("busy", batch(b"x"))
        topics = [
            {"topic": topic, "partitions": [{"fetch_offset": offset, "partition_max_bytes": 1 << 20}]}
            for topic, offset in offsets.items()
        ]
        answers = link.call("Fetch", 11, isolation_level=1, topics=topics).responses
        offsets |= {one.topic: it.last_offset + 1 for one in answers for it in batches(one.partitions[0])}
        got += records(answers[1].partitions[0])
    assert got == [(gap, b"wanted")]


def test_empty_deflate_blocks_cost_no_more_than_records(alone):
    def cost(data):
        before = alone.cpu_seconds()
        alone.write("t", data)
        return alone.cpu_seconds() - before

    alone.create("t")
    plain = batch(b"x")
    deflate = zlib.compressobj(wbits=31)
    stream = deflate.compress(plain[61:]) + deflate.flush()
    # After gzip's header. Five bytes are four empty blocks.
    body = stream[:10] + b"\x02\x08\x20\x80\x00" * 60_000 + stream[10:]
    checked = b"\0\1" + plain[23:61] + body
    padded = struct.pack(">qiibI", 0, len(checked) + 9, 0, 2, calc_crc32c(checked)) + checked
    assert cost(padded) < 10 * cost(batch(*numbers(60_000), codec=1))
    assert records(alone.link.fetch("t"))[0] == (0, b"x")


def test_a_share_group_records_many_new_subscriptions_with_few_writes(tenant):
    def version():
        return int(tenant.http("PUT", "kv/clock", {})["version"])

    names = [f"t{nth}" for nth in range(20)]
    for name in names:
        tenant.create(name)
    before = version()
    fields = {"group_id": "g", "member_id": "m", "subscribed_topic_names": names}
    assert settled(lambda: tenant.link.call("ShareGroupHeartbeat", 1, **fields).error_code) == Code.NONE
    assert version() - before < len(names) / 2


def test_a_share_fetch_on_a_paused_subscription_writes_few_entries(alone):
    def version():
        return int(alone.http("PUT", "kv/clock", {})["version"])

    topic_id = alone.create("t")
    alone.share("g", "t")
    alone.write("t", batch(b"job"))
    assert alone.run("sub", "pause", "t", "g").returncode == 0
    before = version()
    topics = [{"topic_id": topic_id, "partitions": [{"partition_index": 0}]}]
    limits = {"max_wait_ms": 3000, "min_bytes": 1, "max_bytes": 1 << 20, "max_records": 1}
    answer = alone.link.call("ShareFetch", 1, group_id="g", member_id="member", topics=topics, **limits)
    assert answer.error_code == Code.NONE
    assert version() - before < 30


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


def consume_by_amqp(tenant, amqp_address):
    parameters = pika.URLParameters(f"amqp://{amqp_address}/{tenant.name}")
    parameters.credentials = pika.PlainCredentials("root", PASSWORD)
    with pika.BlockingConnection(parameters) as connection:
        _, properties, body = next(connection.channel().consume("q"))
    return properties.headers, body


def test_headers_beyond_an_amqp_frame_are_left_out_and_counted(tenant, amqp_address):
    tenant.http("PUT", "queues/q", {})
    sizes = {"huge": 500_000, "fits": 70_000, "beyond": 70_000, "small": 2}
    headers = {name: os.urandom(size // 2).hex() for name, size in sizes.items()}
    tenant.write("q", keyed([(b"key", b"body")], [(name, it.encode()) for name, it in headers.items()]))
    got, body = consume_by_amqp(tenant, amqp_address)
    assert [name for name in headers if got.get(name) == headers[name]] == ["fits", "small"]
    assert (got["x-quorate-omitted-headers"], got["x-quorate-key"], body) == (2, "key", b"body")


def test_the_key_reaches_amqp_when_headers_fill_the_frame(tenant, amqp_address):
    tenant.http("PUT", "queues/q", {})
    # The key is longer than any space that these headers leave.
    tenant.write("q", keyed([(b"k" * 200, b"body")], [(f"h{it}", b"x" * 150) for it in range(1000)]))
    got, _ = consume_by_amqp(tenant, amqp_address)
    assert got["x-quorate-omitted-headers"] > 0
    assert got["x-quorate-key"] == "k" * 200
