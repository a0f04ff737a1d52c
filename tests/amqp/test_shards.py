"""A virtual host in a data shard works through every node."""

from contextlib import closing

from harness.broker import running
from harness.client import Client


def test_every_node_serves_a_virtual_host_in_a_data_shard():
    with running(5) as cluster:
        first = cluster.nodes[0]
        first.cli("namespace", "create", "shop", "--partitions", "1", "--timeout", "60s")
        with closing(Client(first.port, virtual_host="shop")) as reader:
            queue = reader.bound("amq.fanout")
            # The shard has three replicas, so two of these nodes have none.
            for node, letter in zip(cluster.nodes, "abcde", strict=True):
                with closing(Client(node.port, virtual_host="shop")) as writer:
                    writer.publish("", letter, "amq.fanout")
            assert reader.drain(queue) == "abcde"
