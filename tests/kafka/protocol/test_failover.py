"""What clients need from a cluster after its nodes are killed."""

from contextlib import ExitStack

import pytest
from confluent_kafka import KafkaError, Producer, TopicPartition
from conformance.harness.common import PATIENCE, until

from harness.broker import listens, unique

from .clients import consumer, create, send, settings
from .wire import Code, Link, Transaction, leader_link
from .workloads import EAGER


def test_a_killed_node_stays_in_metadata(start):
    """librdkafka forgets an unlisted broker, but goes on waiting for it as a group's coordinator."""
    cluster = start()
    # A new cluster: no client has asked the survivors anything yet.
    killed = cluster.kill_leader()
    cluster.leader()
    for node in cluster.nodes:
        if node is not killed:
            with Link(node.address) as link:
                assert {it.port for it in link.metadata().brokers} == {it.port for it in cluster.nodes}


def test_a_restarted_node_knows_the_topics_without_a_leader(start):
    """A consumer takes a topic without partitions for a change of its subscription, and rejoins its group."""
    cluster = start()
    topic, alone = create(cluster.bootstrap, 3), cluster.leader()
    for node in cluster.nodes:
        node.kill()
    alone.start(cluster.nodes)
    until("the Kafka port", lambda: listens(alone.port))
    with Link(alone.address) as link:
        for answer in (link.metadata(topic), link.metadata()):
            [found] = answer.topics
            assert (found.name, found.error_code) == (topic, Code.NONE)
            assert [it.error_code for it in found.partitions] == [Code.LEADER_NOT_AVAILABLE] * 3


def test_a_producer_commits_offsets_after_a_restart_of_all_nodes(start):
    """librdkafka discards its brokers once all are down, but keeps one as the group's coordinator."""
    cluster, group, errors = start(size=1), unique(), []
    topic = create(cluster.bootstrap)
    own = {"transactional.id": unique(), "error_cb": lambda error: errors.append(error.code())}
    producer = Producer(settings(cluster.bootstrap, EAGER | own))
    producer.init_transactions(PATIENCE)
    with consumer(cluster.bootstrap, group, EAGER) as reader:
        member = reader.consumer_group_metadata()

    def commit(offset):
        producer.begin_transaction()
        send(producer, topic, [{"value": b"x"}])
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], member, PATIENCE)
        producer.commit_transaction(PATIENCE)

    commit(1)
    cluster.kill_leader()
    until("the outage", lambda: producer.poll(0) >= 0 and KafkaError._ALL_BROKERS_DOWN in errors)
    cluster.heal()
    commit(2)
    with leader_link(cluster, topic) as link:
        assert link.committed(group, topic, stable=True) == (Code.NONE, 2)


def test_a_connection_is_closed_only_if_its_announced_offsets_do_not_arrive(cluster, topic, link):
    group = unique()
    with ExitStack() as stack:
        links = [stack.enter_context(leader_link(cluster, topic)) for _ in range(5)]
        complete, aborted, *stalled = [Transaction(it, unique(), topic) for it in links]
        complete.commit_offset(group, 1, link)
        aborted.add_group(group)
        assert aborted.end(commits=False) == Code.NONE
        for one in stalled:
            one.add_group(group)
        # Neither another request nor a second announcement stands in for the offsets.
        stalled[1].begin()
        stalled[2].add_group(group)

        for one in stalled:
            with pytest.raises(ConnectionResetError):
                one.link.read_frame()
        assert complete.end(commits=True) == aborted.end(commits=False) == Code.NONE

    # Their transactions are still open.
    for one in stalled:
        one.link = link
        assert one.end(commits=True) == Code.NONE
