"""What clients need from the surviving nodes after one is killed."""

from conformance.harness.common import until

from harness.broker import listens

from .clients import create
from .wire import Code, Link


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
