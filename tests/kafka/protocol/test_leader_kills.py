"""The guarantees under leader kills, with each partition in its own shard."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from types import SimpleNamespace

import pytest
from confluent_kafka import Producer
from conformance.harness.common import PATIENCE, until

from harness.broker import running, unique

from .clients import create, numbers, read_all, send, settings, values
from .workloads import EAGER, PARTITIONS, Idempotent, Member, Transactional, stored

pytestmark = pytest.mark.full

KILLS = 50


def tolerances(cluster):
    """How many nodes each shard can lose."""
    return [it["tolerance"] for it in cluster.http("GET", "shards")["shards"]]


def spread(cluster):
    """Returns the shards of the partitions. The first is also the home of the coordinators."""
    cluster.http("PUT", "namespaces/default/partitions", {"partitions": PARTITIONS})
    until("replicas", lambda: tolerances(cluster) == [1] * PARTITIONS)
    [shards] = [it["partition_shards"] for it in cluster.http("GET", "namespaces")["namespaces"]]
    assert len(set(shards)) == PARTITIONS
    return shards


def leader_of(cluster, shard):
    def look():
        [name] = [it.get("leader") for it in cluster.http("GET", "shards")["shards"] if it["id"] == shard]
        return next((node for node in cluster.nodes if node.name == name and node.is_up), None)

    return until(f"a leader of shard {shard}", look)


@pytest.fixture(scope="module")
def history():
    with running(3) as cluster, ThreadPoolExecutor(5) as pool:
        shards, bootstrap, group = spread(cluster), cluster.bootstrap, unique()
        writers = plain, transactional = Idempotent(bootstrap), Transactional(bootstrap)
        members = [Member(bootstrap, plain.topic, group) for _ in range(2)]
        follower = Member(bootstrap, transactional.topic, unique())
        readers, written, finished, futures = [*members, follower], Event(), Event(), []

        def wait(what, look):
            until(what, lambda: look() or any(it.done() for it in futures))
            # A workload that has failed raises its error here.
            assert not [it.result() for it in futures if it.done()]

        def make_progress():
            before = [it.progress for it in writers]
            wait(
                "progress", lambda: all(it.progress > at + 1 for it, at in zip(writers, before, strict=True))
            )

        try:
            futures += [pool.submit(it.run, finished) for it in readers]
            wait("stable groups", lambda: sorted(it.owned for it in readers) == [1, 2, 3])
            settled = [len(it.changes) for it in readers]
            futures += [pool.submit(it.run, written) for it in writers]
            for nth in range(KILLS):
                make_progress()
                leader_of(cluster, shards[nth % PARTITIONS]).kill()
                # Every other time, the node is back before the clients have noticed.
                if nth % 2:
                    make_progress()
                cluster.heal()
            make_progress()
            written.set()
            for _ in writers:
                futures.pop().result(3 * PATIENCE)
            log, committed = stored(bootstrap, plain.topic), stored(bootstrap, transactional.topic)

            def has_read(some, all_of):
                return all(any(it.read[p][-1:] == all_of[p][-1:] for it in some) for p in range(PARTITIONS))

            wait("the readers", lambda: has_read(members, log) and has_read([follower], committed))
            rebalances = [it.changes[at:] for it, at in zip(readers, settled, strict=True)]
        finally:
            written.set()
            finished.set()
        everything = stored(bootstrap, transactional.topic, "read_uncommitted")
    return SimpleNamespace(
        plain=plain,
        transactional=transactional,
        members=members,
        follower=follower,
        rebalances=rebalances,
        log=log,
        committed=committed,
        everything=everything,
    )


def test_no_confirmed_record_is_lost_duplicated_or_reordered(history):
    assert history.plain.errors == []
    for partition in range(PARTITIONS):
        assert [number for _, number in history.log[partition]] == list(range(history.plain.sent))


def test_the_idempotent_producer_keeps_its_epoch(history):
    """A new epoch duplicates records only sometimes, so the test above can miss it."""
    assert max(history.plain.epochs) == 0


def test_offsets_increase_and_are_those_that_were_confirmed(history):
    for partition in range(PARTITIONS):
        assert [offset for offset, _ in history.log[partition]] == list(range(history.plain.sent))
        assert history.plain.confirmed[partition] == history.log[partition]
        offsets = [offset for offset, _ in history.everything[partition]]
        assert offsets == sorted(set(offsets))


def test_read_committed_never_returns_an_aborted_record(history):
    aborted = set(history.transactional.aborted)
    for partition in range(PARTITIONS):
        assert len(aborted & {number for _, number in history.everything[partition]}) >= KILLS // 2
        for read in (history.follower.read, history.committed):
            assert not aborted & {number for _, number in read[partition]}


def test_transactions_are_atomic(history):
    expected = sorted(history.transactional.committed * 2)
    for partition in range(PARTITIONS):
        assert [number for _, number in history.committed[partition]] == expected
        assert history.follower.read[partition] == history.committed[partition]
    assert history.transactional.stale_offsets == []


def test_a_stable_classic_group_does_not_rebalance(history):
    assert history.rebalances == [[], [], []]
    for partition in range(PARTITIONS):
        assert [it for member in history.members for it in member.read[partition]] == history.log[partition]


@pytest.mark.parametrize("commits", [True, False])
def test_a_large_transaction_ends_after_a_restart_of_all_nodes(start, commits):
    cluster, sent = start(), numbers(100_000)
    spread(cluster)
    bootstrap, topic = cluster.bootstrap, create(cluster.bootstrap, PARTITIONS)
    own = {"transactional.id": unique(), "transaction.timeout.ms": 600_000}
    producer = Producer(settings(bootstrap, EAGER | own))
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    send(producer, topic, [{"value": it, "partition": int(it) % PARTITIONS} for it in sent])
    cluster.restart_all()
    assert read_all(bootstrap, topic, PARTITIONS) == []
    (producer.commit_transaction if commits else producer.abort_transaction)(PATIENCE)

    # The next transaction starts only once every partition has the outcome.
    producer.begin_transaction()
    send(producer, topic, [{"value": b"next", "partition": it} for it in range(PARTITIONS)])
    producer.commit_transaction(PATIENCE)

    def read():
        found = Counter(values(read_all(bootstrap, topic, PARTITIONS)))
        return found.pop(b"next", 0) == PARTITIONS and [found]

    assert until("the next transaction", read) == [Counter(sent if commits else [])]
