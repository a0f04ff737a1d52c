"""What clients need from the surviving nodes after one is killed."""

from .wire import Link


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
