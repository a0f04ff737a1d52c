"""What Kafka's administration tools ask, and `quorate transactions`."""

import json
import os

from conformance.harness.common import until

from harness.broker import output, unique

from .clients import create
from .tenants import join_classic
from .wire import Code, Link, Transaction, batch, leader_link, records, settled

READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, _, DESCRIBE_CONFIGS, ALTER_CONFIGS = (
    1 << it for it in range(3, 12)
)


def test_there_are_no_client_quotas(tenant):
    components = [{"entity_type": "user", "match_type": 2, "match": None}]
    for version in (0, 1):
        answer = tenant.link.call("DescribeClientQuotas", version, components=components)
        assert (answer.error_code, answer.entries) == (Code.NONE, [])


def test_log_dirs_have_the_sizes_of_visible_partitions(tenant):
    def kilobytes(link, topics=None):
        [result] = link.call("DescribeLogDirs", 4, topics=topics).results
        return {
            (one.name, it.partition_index): it.partition_size // 1000
            for one in result.topics
            for it in one.partitions
        }

    tenant.create("t", 2)
    tenant.create("other")
    tenant.write("t", batch(os.urandom(50_000)))
    assert kilobytes(tenant.link) == {("t", 0): 50, ("t", 1): 0, ("other", 0): 0}
    assert kilobytes(tenant.link, [{"topic": "t", "partitions": [0, 0, 9]}]) == {("t", 0): 50}
    assert kilobytes(tenant.connect(tenant.user(("peek", "queue", "other")))) == {("other", 0): 0}


def test_a_follower_describes_producers(cluster, topic, link):
    own, leader = Transaction(link, unique(), topic), cluster.leader()
    own.begin()
    assert own.produce(b"open") == (Code.NONE, 0)
    with Link(next(it for it in cluster.nodes if it is not leader).address) as follower:

        def producers():
            answer = follower.call("DescribeProducers", 0, topics=[{"name": topic, "partition_indexes": [0]}])
            found = answer.topics[0].partitions[0].active_producers
            return [(it.producer_id, it.current_txn_start_offset) for it in found]

        until("the producer", lambda: producers() == [(own.by[0], 0)])
    assert own.end(False) == Code.NONE


def described_groups(tenant, link):
    """One group of each kind."""
    tenant.create("t")
    tenant.share("share", "t")
    join_classic(tenant.link, "classic")
    fields = {"group_id": "consumer", "member_id": "m", "rebalance_timeout_ms": 60_000}
    fields |= {"subscribed_topic_names": ["t"], "topic_partitions": []}
    assert settled(lambda: tenant.link.call("ConsumerGroupHeartbeat", 1, **fields).error_code) == Code.NONE
    asked = {"include_authorized_operations": True}
    return [
        *link.call("DescribeGroups", 5, groups=["classic"], **asked).groups,
        *link.call("ConsumerGroupDescribe", 1, group_ids=["consumer"], **asked).groups,
        *link.call("ShareGroupDescribe", 1, group_ids=["share"], **asked).groups,
    ]


def test_members_have_hosts(tenant):
    groups = described_groups(tenant, tenant.link)
    assert [it.client_host for group in groups for it in group.members] == ["/127.0.0.1"] * 3


def operations(described):
    """kafka-python decodes some of these fields as sets."""
    found = described.authorized_operations
    return sum(1 << it for it in found) if isinstance(found, set) else found


def test_authorized_operations_follow_the_grants(tenant):
    link = tenant.connect(tenant.user(("publish", "queue", "t"), ("consume", "key", "kafka/group/*")))
    assert [operations(it) for it in described_groups(tenant, link)] == [READ | DELETE | DESCRIBE] * 3
    look = DESCRIBE | DESCRIBE_CONFIGS
    for asking, more in (
        (link, WRITE),
        (tenant.link, READ | WRITE | CREATE | DELETE | ALTER | ALTER_CONFIGS),
    ):
        [topic] = asking.call("Metadata", 9, topics=None, include_topic_authorized_operations=True).topics
        assert operations(topic) == look | more
    assert operations(link.call("DescribeCluster", 0, include_cluster_authorized_operations=True)) == look


def opened(tenant, name):
    own = Transaction(tenant.link, name, "t")
    own.begin()
    assert own.produce(name.encode())[0] == Code.NONE
    return own


def listed(tenant, user=None):
    lines = output(tenant.run("transactions", "-o", "json", user=user)).splitlines()
    return {it["id"]: (it["state"], it["timeout_ms"], it["topics"]) for it in map(json.loads, lines)}


def test_the_cli_lists_and_aborts_open_transactions(tenant):
    tenant.create("t")
    hanging = opened(tenant, "hanging")
    assert opened(tenant, "done").end(True) == Code.NONE
    until("the commit", lambda: "done" not in listed(tenant))
    assert listed(tenant) == {"hanging": ("Ongoing", 600_000, ["t"])}
    assert "hanging" in output(tenant.run("transactions"))
    assert records(tenant.link.fetch("t", committed=True)) == []

    output(tenant.run("transactions", "--abort", "hanging"))
    assert hanging.produce(b"late") == (Code.INVALID_PRODUCER_EPOCH, -1)
    assert hanging.end(True) == Code.INVALID_PRODUCER_EPOCH
    assert records(tenant.link.fetch("t", committed=True)) == [(1, b"done")]
    assert listed(tenant) == {}
    for name in ("hanging", "done", "missing"):
        refused = tenant.run("transactions", "--abort", name)
        assert refused.returncode != 0
        assert "no undecided transaction" in refused.stderr


def test_transactions_need_grants_on_their_keys(tenant):
    tenant.create("t")
    opened(tenant, "foreign")
    for permission, may_abort in (("publish", True), ("manage", True), ("peek", False)):
        opened(tenant, "own")
        user = tenant.user((permission, "key", "kafka/transaction/own"), ("manage", "queue", "t"))
        assert list(listed(tenant, user)) == ["own"]
        assert tenant.run("transactions", "--abort", "foreign", user=user).returncode != 0
        assert (tenant.run("transactions", "--abort", "own", user=user).returncode == 0) == may_abort
        assert set(listed(tenant)) == ({"foreign"} if may_abort else {"foreign", "own"})


def write_abort_marker(own, expected=Code.NONE):
    """What `kafka-transactions abort` sends for partition 0."""
    marker = {"producer_id": own.by[0], "producer_epoch": own.by[1], "transaction_result": False}
    topics = [{"name": own.topic, "partition_indexes": [0]}]
    [answer] = own.link.call("WriteTxnMarkers", 1, markers=[marker | {"topics": topics}]).markers
    assert answer.topics[0].partitions[0].error_code == expected


def test_a_marker_of_an_earlier_epoch_aborts_nothing(tenant):
    tenant.create("t")
    earlier = Transaction(tenant.link, "job", "t")
    own = opened(tenant, "job")
    write_abort_marker(earlier, Code.INVALID_PRODUCER_EPOCH)
    assert own.end(True) == Code.NONE


def test_a_marker_aborts_a_live_transaction_in_all_partitions(tenant):
    tenant.create("t", 2)
    own = opened(tenant, "live")
    own.begin(partition=1)
    assert own.produce(b"other half", partition=1) == (Code.NONE, 0)
    write_abort_marker(own)
    assert own.end(True) == Code.INVALID_PRODUCER_EPOCH
    for partition in range(2):
        fetched = tenant.link.fetch("t", committed=True, wait_ms=30_000, partition=partition)
        assert (records(fetched), fetched.last_stable_offset) == ([], 1)


def test_both_kinds_of_abort_are_audited(tenant):
    tenant.create("t")
    opened(tenant, "by-cli")
    output(tenant.run("transactions", "--abort", "by-cli"))
    own = opened(tenant, "by-marker")
    write_abort_marker(own)
    events = map(json.loads, output(tenant.run("audit", "-o", "json")).splitlines())
    aborts = {(it["user"], it["subject"]) for it in events if it["act"] == "abort-transaction"}
    assert {("root", f"{tenant.name}/{it}") for it in ("by-cli", f"producer {own.by[0]}")} <= aborts


def test_the_cli_names_the_flag_if_the_leader_does_not_serve_kafka(start):
    cluster = start(size=1)
    topic = create(cluster.bootstrap)
    with leader_link(cluster, topic) as link:
        Transaction(link, "open", topic).begin()
    node = cluster.kill_leader()
    node.flags = []
    node.start([node])
    cluster.leader()
    for arguments in ((), ("--abort", "open")):
        refused = cluster.run("transactions", *arguments)
        assert refused.returncode != 0
        assert "--kafka-addr" in refused.stderr
