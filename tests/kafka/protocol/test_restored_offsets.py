"""Where a group continues after a restore has taken its commits back in time."""

import json
import shutil

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from conformance.harness.common import until

from harness.broker import output, quorate

from .clients import consumer, create, numbers, result, settings, take, values, write
from .tenants import join_share
from .wire import Code, Link, settled


def commit(cluster, *offsets):
    with consumer(cluster.bootstrap, "g") as reader:
        reader.commit(offsets=[TopicPartition(*it) for it in offsets], asynchronous=False)


def committed(cluster, *partitions):
    with consumer(cluster.bootstrap, "g") as reader:
        return [it.offset for it in reader.committed([TopicPartition(*it) for it in partitions], 60)]


def restore(cluster, backup):
    [node] = cluster.nodes
    node.kill()
    shutil.rmtree(node.data)
    output(quorate("cluster", "restore", backup, "--name", node.name, "--data-dir", node.data))
    cluster.heal()


def test_a_group_that_resets_to_the_end_skips_no_new_record(start, tmp_path):
    cluster, backup = start(size=1), tmp_path / "backup"
    for topic in ("kept", "emptied"):
        write(cluster.bootstrap, create(cluster.bootstrap, name=topic), numbers(5))
    write(cluster.bootstrap, create(cluster.bootstrap, 2, name="unread"), numbers(5), partition=1)
    write(cluster.bootstrap, create(cluster.bootstrap, 2, name="partly"), numbers(5), partition=1)
    commit(cluster, ("kept", 0, 4), ("emptied", 0, 4), ("partly", 0, 0))
    cluster.cli("cluster", "backup", backup)
    restore(cluster, backup)
    cluster.cli("queue", "purge", "emptied")
    create(cluster.bootstrap, name="lost")
    for topic in ("emptied", "lost", "unread"):
        write(cluster.bootstrap, topic, [topic.encode()], partition=0)

    assert committed(cluster, ("kept", 0), ("unread", 1), ("partly", 1)) == [4, -1001, 0]
    more = {"auto.offset.reset": "latest", "enable.auto.commit": False}
    with consumer(cluster.bootstrap, "g", more) as reader:
        reader.subscribe(["emptied", "lost"])
        assert sorted(values(take(reader, 2))) == [b"emptied", b"lost"]
    with Link(cluster.bootstrap) as link:
        assert settled(lambda: join_share(link, "workers", "unread")) == Code.NONE
    assert json.loads(cluster.cli("stat", "unread", "--sub=workers", "-o", "json"))["length"] == 1
    # New commits are returned as they are, and the group still counts as an earlier reader.
    commit(cluster, ("emptied", 0, 1), ("partly", 0, 0))
    assert committed(cluster, ("emptied", 0), ("partly", 1)) == [1, 0]


def test_a_restored_commit_does_not_apply_to_a_later_topic_of_the_same_name(start, tmp_path):
    cluster, backup = start("--kafka-namespace", "apart", size=1), tmp_path / "backup"
    [node] = cluster.nodes
    cluster.cli("namespace", "create", "apart", "--partitions=2", "--timeout=60s")
    write(cluster.bootstrap, create(cluster.bootstrap, 2, name="t"), numbers(5), partition=1)
    commit(cluster, ("t", 1, 5), (create(cluster.bootstrap, name="wider"), 0, 1))
    write(cluster.bootstrap, "wider", numbers(1))
    cluster.cli("cluster", "backup", backup, "--timeout=60s")
    admin = AdminClient(settings(cluster.bootstrap))
    widen = ("queue", "update", "wider", "--partitions=2", "--remap-keys", "--namespace=apart")
    cluster.cli(*widen)
    write(cluster.bootstrap, "wider", numbers(1), partition=1)
    result(admin.delete_topics(["t"]))
    write(cluster.bootstrap, create(cluster.bootstrap, 2, name="t"), numbers(8), partition=1)
    write(cluster.bootstrap, create(cluster.bootstrap, 2, name="later"), numbers(1), partition=1)

    node.kill()
    shutil.rmtree(node.data / "shards/1")
    output(quorate("cluster", "restore", backup, "--shard", "1", "--data-dir", node.data))
    node.start([node])
    until("the refound", lambda: cluster.run("shard", "refound", "1", "--on", node.name).returncode == 0)
    cluster.heal()
    cluster.cli("queue", "update", "t", "--partitions=2", "--namespace=apart", "--timeout=60s")
    cluster.cli("queue", "create", "later", "--partitions=2", "--namespace=apart", "--timeout=60s")
    cluster.cli(*widen)
    assert committed(cluster, ("t", 1), ("later", 1), ("wider", 1)) == [0, 0, 0]
    lines = cluster.cli("groups", "g", "--namespace=apart", "-o", "json").splitlines()
    assert json.loads(lines[0])["lag"] == 8


def test_a_group_starts_at_the_first_record_of_a_namespace_that_is_created_again(start, tmp_path):
    cluster, backup = start("--kafka-namespace", "apart", size=1), tmp_path / "backup"
    cluster.cli("cluster", "backup", backup)
    restore(cluster, backup)
    with Link(cluster.bootstrap) as link:
        assert join_share(link, "workers", "t") == Code.COORDINATOR_NOT_AVAILABLE
    cluster.cli("namespace", "create", "apart", "--partitions=1", "--timeout=60s")
    write(cluster.bootstrap, create(cluster.bootstrap, name="t"), numbers(5))
    assert committed(cluster, ("t", 0)) == [0]
    with Link(cluster.bootstrap) as link:
        assert settled(lambda: join_share(link, "workers", "t")) == Code.NONE
    stat = cluster.cli("stat", "t", "--sub=workers", "--namespace=apart", "-o", "json")
    assert json.loads(stat)["length"] == 5
