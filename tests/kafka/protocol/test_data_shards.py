"""Topics with partitions outside shard 0, and the outage or loss of their shard."""

import shutil
from contextlib import ExitStack, contextmanager

import pytest
from conformance.harness.common import until

from harness.broker import Broker, listens, output, quorate

from .clients import create, numbers, read_all, values, write
from .tenants import join_classic, join_share
from .wire import BUSY, Code, Link, Transaction, batch, records, settled


def test_a_topic_may_have_more_partitions_than_its_namespace(start):
    cluster = start("--kafka-namespace", "apart")
    cluster.cli("namespace", "create", "apart", "--partitions", "1", "--timeout", "60s")
    for partitions in range(2, 10):
        topic = create(cluster.bootstrap, partitions)
    write(cluster.bootstrap, topic, [b"last"], partition=8)
    assert values(read_all(cluster.bootstrap, topic, 9)) == [b"last"]


def test_a_data_shard_that_is_created_again_gives_out_other_producer_ids(start):
    def first_id():
        cluster = start("--kafka-namespace", "apart", size=1)
        cluster.cli("namespace", "create", "apart", "--partitions", "1", "--timeout", "60s")
        with Link(cluster.bootstrap) as link:
            return link.producer()[0]

    assert first_id() != first_id()


def test_a_group_that_was_tried_before_its_namespace_existed_can_join(start):
    cluster = start("--kafka-namespace", "apart", size=1)
    with Link(cluster.bootstrap) as link:
        assert link.call("Heartbeat", 1, group_id="g", member_id="m").error_code != Code.NONE
        cluster.cli("namespace", "create", "apart", "--partitions", "1", "--timeout", "60s")
        create(cluster.bootstrap)
        assert join_classic(link, "g").generation_id == 1


def data_shard(cluster):
    return cluster.http("GET", "shards")["shards"][1]


@pytest.fixture
def split(start):
    """A cluster whose only member has partition 0 of `t`, and the three data nodes with partition 1."""
    cluster = start("--voters-max", "1", size=1)
    [member] = cluster.nodes
    nodes = [Broker(member.data.parent, f"d{it}", ["--join", member.peer]) for it in range(3)]
    with ExitStack() as stack:
        for node in nodes:
            node.start([member])
            stack.callback(node.kill)
        until(
            "the data nodes", lambda: all(it.request("GET", "/readyz") and listens(it.port) for it in nodes)
        )
        cluster.cli("cluster", "rebalance", "--pause")
        cluster.cli("namespace", "update", "default", "--partitions=2", "--shards=2", "--timeout=60s")
        for spare in {it.name for it in nodes} - set(data_shard(cluster)["nodes"]):
            cluster.cli("shard", "move", "1", "--from", member.name, "--to", spare, "--timeout=60s")
        create(cluster.bootstrap, 2, name="t")
        yield cluster, nodes
        for node in nodes:
            node.check_log()


def test_a_share_group_deletes_a_subscription_that_it_created_during_an_outage(split):
    def subscriptions(partition):
        found = cluster.http("GET", f"queues/t/subscriptions?partition={partition}")
        return [it["name"] for it in found["subscriptions"]]

    cluster, data_nodes = split
    with Link(cluster.bootstrap) as link:
        for node in data_nodes:
            node.kill()
        assert settled(lambda: join_share(link, "g", "t")) == Code.NONE
        assert join_share(link, "g", "t", epoch=-1) == Code.NONE
        for node in data_nodes:
            node.start(cluster.nodes)
        until("the subscription", lambda: subscriptions(1) == ["g"])
        assert (
            settled(lambda: link.call("DeleteGroups", 1, groups_names=["g"]).results[0].error_code)
            == Code.NONE
        )
    assert subscriptions(0) == []
    until("the deletion", lambda: subscriptions(1) == [])


def open_in_data_shard(link, data_nodes, name):
    def is_stored(node):
        with Link(node.address) as other:
            return own.produce(name.encode(), partition=1, link=other)[0] == Code.NONE

    own = Transaction(link, name, "t")
    own.begin(partition=1)
    until("the partition's leader", lambda: any(map(is_stored, data_nodes)))
    return own


def test_a_restored_shard_ends_only_its_own_transactions_and_reuses_no_offsets(split, tmp_path):
    cluster, data_nodes = split
    [member], backup = cluster.nodes, tmp_path / "backup"
    with Link(member.address) as link:
        aborted, committed, affected = (
            open_in_data_shard(link, data_nodes, it) for it in ("aborted", "committed", "affected")
        )
        live = Transaction(link, "live", "t")
        live.begin()
        assert live.produce(b"live") == (Code.NONE, 0)
        cluster.cli("cluster", "backup", backup, "--timeout=60s")
        assert aborted.end(False) == committed.end(True) == Code.NONE
    until("the markers", lambda: len(cluster.cli("transactions", "-o", "json").splitlines()) == 2)
    later = create(cluster.bootstrap, 2)
    lost = write(cluster.bootstrap, later, numbers(50), partition=1)

    for node in (member, *data_nodes):
        node.kill()
    output(quorate("cluster", "restore", backup, "--shard", "1", "--data-dir", member.data))
    member.start([member])
    until("the refound", lambda: cluster.run("shard", "refound", "1", "--on", member.name).returncode == 0)
    cluster.heal()
    with Link(member.address) as link:
        assert settled(lambda: link.commit("g", later, 0)) == Code.NONE
        # A group waits for a lost partition, because it would otherwise start at its end.
        until("the recorded loss", lambda: link.committed("g", later, partition=1)[0] in BUSY)
        for topic in ("t", later):
            cluster.cli("queue", "update", topic, "--partitions=2", "--timeout=60s")
        assert link.committed("g", later, partition=1) == (Code.NONE, 0)

    with Link(member.address) as live.link:
        code, offset = live.link.produce(later, batch(b"new"), partition=1)
        assert code == Code.NONE
        assert offset > lost[-1].offset()
        # A group continues from the offset that it has committed.
        assert records(live.link.fetch(later, len(lost), partition=1)) == [(offset, b"new")]

        def fetch():
            return live.link.fetch("t", committed=True, partition=1)

        until("the end of the orphans", lambda: fetch().last_stable_offset >= 3)
        assert records(fetch()) == [(1, b"committed")]
        affected.link = live.link
        assert affected.end(True) == Code.INVALID_PRODUCER_EPOCH
        # The same search has found this one in shard 0.
        assert live.end(True) == Code.NONE
        until("the commit", lambda: records(live.link.fetch("t", committed=True)) == [(0, b"live")])


def test_a_restore_fences_producers_that_started_after_the_backup(start, tmp_path):
    cluster = start(size=1)
    [node], backup = cluster.nodes, tmp_path / "backup"
    create(cluster.bootstrap, name="t")
    with Link(node.address) as link:
        Transaction(link, "job", "t")
        cluster.cli("cluster", "backup", backup, "--timeout=60s")
        later = [Transaction(link, "job", "t") for _ in range(3)]
    node.kill()
    shutil.rmtree(node.data)
    output(quorate("cluster", "restore", backup, "--data-dir", node.data))
    node.start([node])
    cluster.heal()

    with Link(node.address) as link:
        for own in later:
            own.link = link
            assert own.end(True) == Code.INVALID_PRODUCER_EPOCH
        assert Transaction(link, "job", "t").by[0] != later[0].by[0]


@contextmanager
def lost_in_shard_0(cluster, tmp_path):
    [member] = cluster.nodes
    member.kill()
    shutil.copytree(member.data, tmp_path / "earlier")
    member.start([member])
    cluster.heal()
    yield
    member.kill()
    shutil.rmtree(member.data)
    shutil.copytree(tmp_path / "earlier", member.data)
    member.start([member])


def test_a_data_node_ends_a_transaction_that_its_coordinator_has_lost(split, tmp_path):
    def is_decided(node):
        with Link(node.address) as link:
            return link.fetch("t", committed=True, partition=1).last_stable_offset == 1

    cluster, data_nodes = split
    with lost_in_shard_0(cluster, tmp_path), Link(cluster.bootstrap) as link:
        open_in_data_shard(link, data_nodes, "lost")
    until("the abort", lambda: any(map(is_decided, data_nodes)))


def test_the_repair_of_a_lost_topic_deletes_no_subscription_of_its_own(split, tmp_path):
    cluster, _ = split
    with lost_in_shard_0(cluster, tmp_path):
        for name in ("plain", "worked"):
            create(cluster.bootstrap, 2, name=name)
        cluster.cli("sub", "create", "worked", "default", "--timeout=60s")
    advice = until("the advice", lambda: "plain" in (text := cluster.run("queue", "list").stderr) and text)
    assert "sub delete plain default" in advice
    assert "queue create worked" in advice
    assert "sub delete worked" not in advice
