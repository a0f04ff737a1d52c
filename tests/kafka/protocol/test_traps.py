"""Mistakes that other implementations of the protocol have made. Most tests name the report."""

from contextlib import closing

from conformance.harness.common import until
from kafka import KafkaConsumer, TopicPartition

from harness.broker import unique

from .clients import create, numbers, read_all, values
from .wire import Code, Link, Transaction, batch, batches, leader_link, records, settled


def after_election(cluster, topic):
    cluster.kill_leader()
    return leader_link(cluster, topic)


def assert_out_of_order(link, topic, data):
    expected = [*[(Code.NOT_ENOUGH_REPLICAS, -1)] * 8, (Code.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)]
    assert [link.produce(topic, data) for _ in expected] == expected


def test_transaction_state_is_replicated_before_answering(cluster, topic, link):
    """redpanda#6018"""
    own, group = Transaction(link, unique(), topic), unique()
    own.begin()
    assert own.produce(b"before") == (Code.NONE, 0)
    own.commit_offset(group, 7)
    with after_election(cluster, topic) as own.link:
        assert records(own.link.fetch(topic, committed=True)) == []
        assert own.produce(b"after") == (Code.NONE, 1)
        assert own.end(True) == Code.NONE
        seen = until("the commit", lambda: records(own.link.fetch(topic, committed=True)))
        assert seen == [(0, b"before"), (1, b"after")]
        until("the offset", lambda: own.link.committed(group, topic, stable=True) == (Code.NONE, 7))


def test_require_stable_is_honoured(topic, link):
    """redpanda#9571"""
    own, group = Transaction(link, unique(), topic), unique()
    assert settled(lambda: link.commit(group, topic, 1)) == Code.NONE
    for offset, commits, before, after in ((5, False, 1, 1), (9, True, 1, 9)):
        own.commit_offset(group, offset)
        assert link.committed(group, topic, stable=True) == (Code.UNSTABLE_OFFSET_COMMIT, -1)
        assert link.committed(group, topic) == (Code.NONE, before)
        assert own.end(commits) == Code.NONE
        until("a stable offset", lambda: link.committed(group, topic, stable=True)[0] == Code.NONE)
        assert link.committed(group, topic, stable=True) == (Code.NONE, after)


def test_the_outcome_of_a_transaction_is_stored(cluster, topic, link):
    """redpanda#3501"""
    both = {commits: Transaction(link, unique(), topic) for commits in (True, False)}
    for commits, own in both.items():
        own.begin()
        assert own.produce(b"%d" % commits)[0] == Code.NONE
        assert [own.end(commits), own.end(commits)] == [Code.NONE] * 2
    with after_election(cluster, topic) as new:
        for commits, own in both.items():
            own.link = new
            assert [own.end(not commits), own.end(commits)] == [Code.INVALID_TXN_STATE, Code.NONE]
        assert records(new.fetch(topic, committed=True)) == [(0, b"1")]


def test_an_unknown_outcome_is_request_timed_out(cluster, topic, link):
    """redpanda#5355"""
    by = link.producer()
    assert link.produce(topic, batch(b"first", by=by, sequence=0)) == (Code.NONE, 0)
    second = batch(b"second", by=by, sequence=1)
    with cluster.without_quorum():
        assert link.produce(topic, second) == (Code.REQUEST_TIMED_OUT, -1)

    def retry():
        with leader_link(cluster, topic) as new:
            return new.produce(topic, second) == (Code.NONE, 1) and records(new.fetch(topic))

    assert until("the retry", retry) == [(0, b"first"), (1, b"second")]


def test_the_last_five_batches_are_remembered(cluster, topic, link):
    """redpanda#3077"""
    by = link.producer()
    sent = [batch(b"a", b"b", by=by, sequence=2 * nth) for nth in range(6)]
    receipts = [(Code.NONE, 2 * nth) for nth in range(6)]
    assert [link.produce(topic, it) for it in sent] == receipts
    assert [link.produce(topic, it) for it in sent[1:]] == receipts[1:]
    with after_election(cluster, topic) as new:
        assert [new.produce(topic, it) for it in sent[1:]] == receipts[1:]
        assert_out_of_order(new, topic, sent[0])
        assert new.offset_at(topic, -1).offset == 12


def test_batches_behind_a_retriable_failure_are_retriable(topic, link):
    """After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka resends even stored batches under a new epoch."""
    by = link.producer()
    sent = [batch(b"value", by=by, sequence=nth) for nth in range(6)]
    assert link.produce(topic, sent[0]) == (Code.NONE, 0)
    for _ in range(4):
        for data in (sent[1].replace(b"value", b"VALUE"), *sent[2:]):
            link.send_batch(topic, data)
        codes = [link.receipt()[0] for _ in range(5)]
        assert codes == [Code.CORRUPT_MESSAGE, *[Code.NOT_ENOUGH_REPLICAS] * 4]
    assert [link.produce(topic, it) for it in sent[1:]] == [(Code.NONE, nth) for nth in range(1, 6)]


def test_a_batch_that_overtakes_one_sent_to_the_former_leader_is_retriable(cluster, topic, link):
    by = link.producer()
    sent = [batch(b"value", by=by, sequence=nth) for nth in range(3)]
    assert link.produce(topic, sent[0]) == (Code.NONE, 0)
    with after_election(cluster, topic) as new:
        assert new.produce(topic, sent[2]) == (Code.NOT_ENOUGH_REPLICAS, -1)
        assert [new.produce(topic, it) for it in sent[1:]] == [(Code.NONE, 1), (Code.NONE, 2)]


def test_only_the_leader_answers_offset_for_leader_epoch(cluster, topic, link):
    """redpanda#5435"""
    assert link.produce(topic, batch(b"a", b"b", b"c")) == (Code.NONE, 0)
    epoch, answers = link.metadata(topic).topics[0].partitions[0].leader_epoch, {}
    for node in cluster.nodes:
        with Link(node.address) as one:
            answer = one.end_of_epoch(topic, epoch)
            answers[node] = answer.error_code, answer.end_offset
    assert answers.pop(cluster.leader()) == (Code.NONE, 3)
    assert list(answers.values()) == [(Code.NOT_LEADER_OR_FOLLOWER, -1)] * 2


def test_empty_topics_end_at_zero_and_gaps_are_closed(bootstrap, topic, link):
    """redpanda#1184 and #8698"""
    own = Transaction(link, unique(), topic)
    assert [link.offset_at(topic, end).offset for end in (-2, -1)] == [0, 0]
    assert link.fetch(topic).high_watermark == 0
    assert link.produce(topic, batch(b"kept")) == (Code.NONE, 0)
    own.begin()
    assert own.produce(*numbers(5)) == (Code.NONE, 1)
    assert own.end(False) == Code.NONE
    until("the abort", lambda: link.offset_at(topic, -1, committed=True).offset == 6)
    for offset in (0, 1, 5):
        last = batches(link.fetch(topic, offset, committed=True))[-1]
        assert (last.is_control_batch, last.last_offset) == (True, 5)
    assert values(read_all(bootstrap, topic)) == [b"kept"]

    # The queue of a recreated topic continues its positions.
    assert link.call("DeleteTopics", 4, topic_names=[topic], timeout_ms=30_000).responses[0].error_code == 0
    create(bootstrap, name=topic)
    assert [link.offset_at(topic, end).offset for end in (-2, -1)] == [0, 0]
    assert link.produce(topic, batch(b"new")) == (Code.NONE, 0)


def test_all_settings_are_returned_also_for_brokers(link):
    """redpanda#591 and #16578, tansu#496"""
    name, given = unique(), [{"name": "segment.bytes", "value": "5000000"}]
    wanted = {"name": name, "num_partitions": 1, "replication_factor": -1, "configs": given}
    [created] = link.call("CreateTopics", 5, topics=[wanted], timeout_ms=30_000).topics

    def describe(kind, name):
        resources = [{"resource_type": kind, "resource_name": name, "configuration_keys": None}]
        [answer] = link.call("DescribeConfigs", 2, resources=resources).results
        assert answer.error_code == Code.NONE
        return {it.name: it.value for it in answer.configs}

    of_topic = describe(2, name)
    assert {it.name: it.value for it in created.configs} == of_topic
    expected = {"segment.bytes": "5000000", "cleanup.policy": "delete", "retention.ms": "604800000"}
    assert expected.items() <= of_topic.items()
    assert {"max.message.bytes", "message.timestamp.type", "min.insync.replicas"} <= of_topic.keys()
    brokers = link.metadata(name).brokers
    assert len(brokers) == 3
    for broker in brokers:
        of_broker = describe(4, str(broker.node_id))
        assert {"num.partitions": "1", "auto.create.topics.enable": "true"}.items() <= of_broker.items()
        assert {"default.replication.factor", "log.cleanup.policy", "message.max.bytes"} <= of_broker.keys()


def test_responses_keep_the_order_of_requests(bootstrap, topic, link):
    """kop#199, redpanda#25636. `receive` compares the correlation ids."""
    idle = create(bootstrap)
    for nth in range(3):
        link.send_fetch(idle, wait_ms=100)
        link.send_batch(topic, batch(b"confirmed"))
        link.send_batch("missing", batch(b"refused at once"))
        link.send_batch(topic, batch(b"without a response"), acks=0)
        link.send("ApiVersions", 0)
        link.send_fetch(topic, 2 * nth)
    for nth in range(3):
        assert records(link.fetched()) == []
        assert link.receipt() == (Code.NONE, 2 * nth)
        assert link.receipt() == (Code.UNKNOWN_TOPIC_OR_PARTITION, -1)
        assert link.receive().api_keys
        assert records(link.fetched()) == [(2 * nth, b"confirmed"), (2 * nth + 1, b"without a response")]


def test_writes_are_proposed_in_the_order_of_arrival(topic, link):
    """kop#1174. Without sequence numbers, and with some batches that take longer to decompress."""
    sent = [it.ljust(100_000 if nth % 50 == 0 else 0) for nth, it in enumerate(numbers(300))]
    for data in [batch(it, codec=1) for it in sent]:
        link.send_batch(topic, data)
    assert [link.receipt() for _ in sent] == [(Code.NONE, nth) for nth in range(300)]
    assert records(link.fetch(topic)) == list(enumerate(sent))


def test_a_time_finds_the_first_record_at_or_after_it(topic, link):
    """kop#334. Producers choose the times, so they need not increase."""
    base, times = 4_000_000_000_000, []
    for some in ([10, 20, 20], [50, 30], [5], [40, 60, 60]):
        data = batch(*numbers(len(some)), times=[base + it for it in some])
        assert link.produce(topic, data) == (Code.NONE, len(times))
        times += [base + it for it in some]
    for asked in range(base, base + 63):
        expected = next(((nth, it) for nth, it in enumerate(times) if it >= asked), (-1, -1))
        found = link.offset_at(topic, asked)
        assert (found.error_code, found.offset, found.timestamp) == (Code.NONE, *expected)
    latest = link.offset_at(topic, -3)
    assert (latest.offset, latest.timestamp) == (7, base + 60)


def test_every_read_stops_at_the_stable_offset(cluster, topic, link):
    """tansu#689"""
    own, late = Transaction(link, unique(), topic), 4_000_000_000_000
    assert link.produce(topic, batch(b"before")) == (Code.NONE, 0)
    own.begin()
    assert own.produce(b"open") == (Code.NONE, 1)
    assert link.produce(topic, batch(b"after", times=[late])) == (Code.NONE, 2)

    def natively():
        page = cluster.http("GET", f"queues/{topic}/messages?from=earliest")
        assert cluster.cli("read", topic, "--body").split() == [it["body"] for it in page["messages"]]
        return [it["body"] for it in page["messages"]]

    fetched = link.fetch(topic, committed=True)
    assert (records(fetched), fetched.last_stable_offset, fetched.high_watermark) == ([(0, b"before")], 1, 3)
    for offset in (1, 2):
        # Not even a marker, which would move the reader past the open records.
        assert batches(link.fetch(topic, offset, committed=True, wait_ms=50)) == []
    assert [link.offset_at(topic, it, committed=True).offset for it in (-1, late)] == [1, -1]
    assert [link.offset_at(topic, it).offset for it in (-1, late)] == [3, 2]
    assert len(records(link.fetch(topic))) == 3
    assert natively() == ["before"]

    assert own.end(True) == Code.NONE
    assert records(link.fetch(topic, 1, committed=True, wait_ms=20_000)) == [(1, b"open"), (2, b"after")]
    assert natively() == ["before", "open", "after"]


def test_sasl_is_accepted_on_a_live_connection(secured):
    """tansu#665"""
    topic = secured.topic()
    user = secured.user(("publish", topic))
    renewed = secured.cli("token", "create", user.name, "second", "--ttl", "1h").strip()
    with secured.leader_link(topic, user) as link:
        assert link.produce(topic, batch(b"a")) == (Code.NONE, 0)
        answer = link.login(user.name, renewed)
        assert answer.error_code == Code.NONE
        assert 3_000_000 < answer.session_lifetime_ms <= 3_660_000
        secured.cli("token", "revoke", user.name, "first")
        assert link.produce(topic, batch(b"b")) == (Code.NONE, 1)
        # Kafka does not let a connection change its user.
        assert link.login("admin", secured.admin.token).error_code == Code.SASL_AUTHENTICATION_FAILED


def test_old_clients_keep_committing_across_elections(cluster, topic, link):
    """PostHog/posthog#23852. The leader epoch is always 0 here, so what a client remembers stays valid."""
    group, partition = unique(), TopicPartition(topic, 0)
    # Kafka 2.3 is the first version whose clients validate their positions by epoch.
    options = {"api_version": (2, 3), "auto_offset_reset": "earliest", "fetch_max_wait_ms": 50}
    reader = KafkaConsumer(
        topic, bootstrap_servers=cluster.bootstrap, group_id=group, enable_auto_commit=False, **options
    )

    def step(link, offset):
        assert link.produce(topic, batch(b"a")) == (Code.NONE, offset)
        assert [it.offset for it in until("a record", lambda: reader.poll(100))[partition]] == [offset]
        reader.commit()
        assert link.committed(group, topic) == (Code.NONE, offset + 1)
        assert link.metadata(topic).topics[0].partitions[0].leader_epoch == 0
        assert [it.leader_epoch for it in batches(link.fetch(topic, offset, epoch=0))] == [0]
        assert link.end_of_epoch(topic, 0).end_offset == offset + 1

    with closing(reader):
        step(link, 0)
        with after_election(cluster, topic) as new:
            step(new, 1)


def test_errors_carry_offset_minus_one(cluster, topic, link):
    """Jepsen on Bufstream 0.1.0"""
    by, name, good = link.producer(), unique(), batch(b"value")
    assert link.produce(topic, batch(b"a", by=by, sequence=0)) == (Code.NONE, 0)
    assert_out_of_order(link, topic, batch(b"b", by=by, sequence=5))
    assert link.produce(topic, good.replace(b"value", b"VALUE")) == (Code.CORRUPT_MESSAGE, -1)
    assert link.produce("missing", good) == (Code.UNKNOWN_TOPIC_OR_PARTITION, -1)
    assert link.offset_at("missing", -1).offset == -1
    assert link.committed(unique(), topic) == (Code.NONE, -1)
    beyond = link.fetch(topic, 100)
    assert (beyond.error_code, beyond.high_watermark) == (Code.OFFSET_OUT_OF_RANGE, -1)
    leader = cluster.leader()
    with Link(next(it for it in cluster.nodes if it is not leader).address) as follower:
        assert follower.produce(topic, good) == (Code.NOT_LEADER_OR_FOLLOWER, -1)
        assert follower.offset_at(topic, -1).offset == -1

    # A write that arrives after the end of its transaction must not open another.
    own = Transaction(link, name, topic)
    own.begin()
    assert own.produce(b"in time") == (Code.NONE, 1)
    assert own.end(True) == Code.NONE
    assert own.produce(b"late") == (Code.INVALID_TXN_STATE, -1)
    Transaction(link, name, topic).begin()
    assert own.produce(b"fenced") == (Code.INVALID_PRODUCER_EPOCH, -1)
    assert [link.offset_at(topic, -1, committed=it).offset for it in (True, False)] == [2, 2]


def test_offsets_are_accepted_while_their_producer_adds_a_partition(tenant):
    tenant.create("t")
    own, other = Transaction(tenant.link, "job", "t"), tenant.connect()
    topics = [{"name": "t", "partitions": [{"committed_offset": 1}]}]
    for _ in range(10):
        own.add_group("g")
        other.send("TxnOffsetCommit", 2, topics=topics, group_id="g", **own.who)
        own.begin()
        assert other.receive().topics[0].partitions[0].error_code == Code.NONE
        assert own.end(True) == Code.NONE
