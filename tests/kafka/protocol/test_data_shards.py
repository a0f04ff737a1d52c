"""Topics in a namespace whose home is not shard 0."""

from .clients import create, read_all, values, write


def test_a_topic_may_have_more_partitions_than_its_namespace(start):
    cluster = start("--kafka-namespace", "apart")
    cluster.cli("namespace", "create", "apart", "--partitions", "1", "--timeout", "60s")
    for partitions in range(2, 10):
        topic = create(cluster.bootstrap, partitions)
    write(cluster.bootstrap, topic, [b"last"], partition=8)
    assert values(read_all(cluster.bootstrap, topic, 9)) == [b"last"]
