"""Every stored byte counts against a quota, but finishing and draining need none."""

import os
import socket

from conformance.harness.common import until

from harness.broker import output

from .clients import numbers
from .tenants import bearing, join_share, keyed, send_share_fetch
from .wire import Code, Transaction, batch, records, settled


def test_a_worker_rejoins_and_drains_a_full_namespace(tenant):
    link, topic_id, member = tenant.link, tenant.create("t", config={"retention.ms": 1}), "a-restarted-worker"
    tenant.share("g", "t")
    assert join_share(link, "g", "t", epoch=-1) == Code.NONE
    tenant.write("t", batch(os.urandom(100_000)))
    tenant.set_quotas(bytes=50_000)
    assert link.produce("t", batch(b"more"))[0] != Code.NONE

    assert settled(lambda: join_share(link, "g", "t", member)) == Code.NONE
    send_share_fetch(link, "g", topic_id, member=member)
    assert len(records(link.receive().responses[0].partitions[0])) == 1
    topics = [
        {"topic_id": topic_id, "partitions": [{"acknowledgement_batches": [{"acknowledge_types": [1]}]}]}
    ]
    answer = link.call(
        "ShareAcknowledge", 1, group_id="g", member_id=member, share_session_epoch=1, topics=topics
    )
    assert answer.responses[0].partitions[0].error_code == Code.NONE
    until("free space", lambda: link.produce("t", batch(b"more")) == (Code.NONE, 1))


def test_a_transaction_times_out_above_the_byte_quota(tenant):
    tenant.create("t")
    link, own = tenant.link, Transaction(tenant.link, "id", "t")
    short = link.call("InitProducerId", 1, transactional_id="id", transaction_timeout_ms=5000)
    own.by, own.who["producer_epoch"] = (short.producer_id, short.producer_epoch), short.producer_epoch
    own.begin()
    assert own.produce(os.urandom(100_000)) == (Code.NONE, 0)
    tenant.set_quotas(bytes=1000)
    until("the abort", lambda: link.offset_at("t", -1, committed=True).offset == 1)
    assert records(link.fetch("t", committed=True)) == []


def test_a_commit_applies_whole_at_the_key_quota(tenant):
    tenant.set_quotas(keys=10)
    tenant.create("t")
    link, own = tenant.link, Transaction(tenant.link, "id", "t")
    own.begin()
    assert own.produce(b"invoice") == (Code.NONE, 0)
    own.commit_offset("g", 7)
    for nth in range(11):
        answer = tenant.node.request(
            "PUT", f"/v1/kv/{nth}?namespace={tenant.name}", "v", bearing(tenant.root)
        )
    assert answer is None or b"QUOTA_REACHED" in answer[1]
    assert own.end(True) == Code.NONE
    until("the offset", lambda: link.committed("g", "t", stable=True) == (Code.NONE, 7))
    assert records(link.fetch("t", committed=True, wait_ms=20_000)) == [(0, b"invoice")]
    assert link.producer("id") == (own.by[0], own.by[1] + 1)


def test_producer_states_count_against_the_byte_quota(tenant):
    tenant.set_quotas(bytes=100 * 256)
    tenant.create("t")
    for producer in range(200):
        tenant.link.send_batch("t", batch(b"x", by=(producer, 0), sequence=0))
    assert 80 <= [tenant.link.receipt()[0] for _ in range(200)].count(Code.NONE) <= 100
    tenant.http("DELETE", "queues/t")
    until("the quota to return", lambda: tenant.stored_bytes() < 256)


def test_empty_messages_count_against_the_byte_quota(tenant):
    tenant.create("t", config={"message.timestamp.type": "LogAppendTime"})
    tenant.http("PUT", "queues/q", {})
    before = tenant.stored_bytes()
    tenant.write("t", batch(*[b""] * 100))
    assert records(tenant.link.fetch("t")) == [(offset, b"") for offset in range(100)]
    assert tenant.stored_bytes() == before + 200
    output(tenant.run("publish", "q", ""))
    assert tenant.stored_bytes() > before + 200


def test_tombstones_are_accepted_at_the_byte_quota(tenant):
    tenant.create("t", config={"cleanup.policy": "compact"})
    keys = [b"key %d" % nth for nth in range(500)]
    tenant.write("t", keyed([(key, b"value") for key in keys]))
    tenant.set_quotas(bytes=1000)
    assert tenant.link.produce("t", keyed([(keys[0], b"")]))[0] != Code.NONE
    tenant.write("t", keyed([(key, None) for key in keys]))


def test_stack_traces_count_against_the_byte_quota(tenant):
    tenant.set_quotas(bytes=2 << 20)
    tenant.http("PUT", "queues/q", {"max_attempts": 1})
    tenant.http("POST", "transact", {"publish": [{"queue": "q", "message": {"body": "job"}}] * 1000})
    for _ in range(10):
        jobs = tenant.http("POST", "queues/q/receive", {"count": 100, "wait_ms": 30_000})["messages"]
        failure = {"outcome": "retry", "reason": "failed"}
        tenant.http(
            "POST",
            "queues/q/settle",
            [failure | {"lease": it["lease"], "stack": os.urandom(2000).hex()} for it in jobs],
        )
    assert tenant.http("GET", "queues/q/subscriptions/default")["stats"]["parked"] == 1000
    assert 2_000_000 < tenant.stored_bytes() <= 2 << 20
    tenant.http("DELETE", "queues/q")
    # The idempotency key of the transaction remains.
    until("the quota to return", lambda: tenant.stored_bytes() < 256)


def test_a_rate_quota_throttles_a_producer(tenant):
    tenant.set_quotas(messages_per_second=100)
    tenant.create("t")
    topics = [{"name": "t", "partition_data": [{"records": batch(*numbers(300))}]}]
    for offset in (0, 300):
        answer = tenant.link.call("Produce", 8, acks=-1, timeout_ms=30_000, topic_data=topics)
        [stored] = answer.responses[0].partition_responses
        assert (stored.error_code, stored.base_offset) == (Code.NONE, offset)
        # The second pause would be longer if the node had not enforced the first.
        assert 1000 <= answer.throttle_time_ms <= 3100


def test_a_throttled_producer_that_has_given_up_stores_only_what_needs_no_answer(tenant):
    tenant.set_quotas(messages_per_second=100)
    tenant.create("t")
    link = tenant.connect()
    link.send_batch("t", batch(*numbers(400)))
    link.send("Metadata", 1, topics=[])
    link.send_batch("t", batch(b"unconfirmed"), acks=0)
    for _ in range(4):
        link.send_batch("t", batch(b"stale" * 100_000))
    link.socket.shutdown(socket.SHUT_WR)
    link.receive()
    assert link.socket.recv(4096) == b"", "an answer would reset the connection"
    assert records(tenant.link.fetch("t", 400)) == [(400, b"unconfirmed")]


def run_into_debt(tenant):
    """Gets 200 s ahead of a rate quota, which is longer than a test may take."""
    tenant.set_quotas(messages_per_second=10)
    tenant.create("t")
    assert tenant.connect().produce("t", batch(*numbers(2000))) == (Code.NONE, 0)


def test_a_rate_quota_stores_batches_beyond_the_longest_pause(tenant):
    run_into_debt(tenant)
    assert tenant.connect().produce("t", batch(b"confirmed")) == (Code.NONE, 2000)
    tenant.connect().send_batch("t", batch(b"unconfirmed"), acks=0)
    assert until("the record", lambda: records(tenant.link.fetch("t", 2001))) == [(2001, b"unconfirmed")]


def test_a_rate_quota_leaves_a_share_to_native_publishes(tenant):
    run_into_debt(tenant)
    for _ in range(10):
        tenant.http("POST", "queues/t/messages", "native")
    assert tenant.link.offset_at("t", -1).offset == 2010


def test_older_producers_get_an_error_that_they_retry_at_the_byte_quota(tenant):
    tenant.create("t")
    tenant.write("t", batch(os.urandom(2000)))
    tenant.set_quotas(bytes=1000)
    topics = [{"name": "t", "partition_data": [{"records": batch(b"more")}]}]
    answers = [
        tenant.link.call("Produce", it, acks=-1, timeout_ms=30_000, topic_data=topics) for it in (3, 7, 8)
    ]
    codes = [it.responses[0].partition_responses[0].error_code for it in answers]
    assert codes == [Code.NOT_ENOUGH_REPLICAS, Code.NOT_ENOUGH_REPLICAS, Code.KAFKA_STORAGE_ERROR]
