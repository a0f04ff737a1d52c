"""The offsets and lag of groups, in the CLI, the HTTP API and the metrics."""

import json
import re
import shutil

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from conformance.harness.common import until

from harness.broker import output, quorate, unique

from .clients import consumer, create, numbers, result, settings, write


@pytest.fixture
def offsets(bootstrap):
    """A group that is 7 records behind in one partition and 1 in another. A second group has finished."""
    topic, group = create(bootstrap, 2), unique()
    write(bootstrap, topic, numbers(10), partition=0)
    write(bootstrap, topic, numbers(5), partition=1)
    for name, positions in ((group, (3, 4)), (f"{group}-done", (10, 5))):
        with consumer(bootstrap, name) as reader:
            reader.commit(
                offsets=[TopicPartition(topic, *it) for it in enumerate(positions)], asynchronous=False
            )
    return [
        {"group": group, "topic": topic, "partition": 0, "offset": 3, "end": 10, "lag": 7},
        {"group": group, "topic": topic, "partition": 1, "offset": 4, "end": 5, "lag": 1},
    ]


def test_the_cli_lists_offsets_and_lag(cluster, offsets):
    group = offsets[0]["group"]
    for node in cluster.nodes:
        assert [json.loads(it) for it in node.cli("groups", group, "-o", "json").splitlines()] == offsets
    head, *rows = [line.split() for line in cluster.cli("groups").splitlines()]
    assert head == [it.upper() for it in offsets[0]]
    assert [it for it in rows if it[0] == group] == [[str(it) for it in one.values()] for one in offsets]
    assert [it[-1] for it in rows if it[0] == f"{group}-done"] == ["0", "0"]


def test_the_http_api_lists_offsets_and_lag(cluster, offsets):
    group, topic = offsets[0]["group"], offsets[0]["topic"]
    admin, path = AdminClient(settings(cluster.bootstrap)), f"kafka-groups?group={group}"
    for node in cluster.nodes:
        status, body = until("an answer", lambda node=node: node.request("GET", f"/v1/{path}"))
        assert (status, json.loads(body)) == (200, {"offsets": offsets, "more": False})
    assert {group, f"{group}-done"} <= {it["group"] for it in cluster.http("GET", "kafka-groups")["offsets"]}
    # Deleted records no longer wait.
    result(admin.delete_records([TopicPartition(topic, 0, 8)]))
    assert [it["lag"] for it in cluster.http("GET", path)["offsets"]] == [2, 1]
    result(admin.delete_topics([topic]))
    assert cluster.http("GET", path)["offsets"] == []


def test_the_metric_adds_up_to_the_lag(cluster, offsets):
    group, topic = offsets[0]["group"], offsets[0]["topic"]

    def lag():
        """Over all nodes, so that a series that two of them report would show."""
        text = "".join(node.request("GET", "/metrics")[1].decode() for node in cluster.nodes)
        series = re.findall(r"^quorate_kafka_group_lag\{(.*)\} (\S+)$", text, re.MULTILINE)
        return sum(
            float(value) for labels, value in series if f'group="{group}"' in labels and topic in labels
        )

    until("the lag", lambda: lag() == 8)


def test_lag_leaves_out_the_offsets_that_a_restore_skips(start, tmp_path):
    cluster, group, backup = start(size=1), unique(), tmp_path / "backup"
    [node], topic = cluster.nodes, create(cluster.bootstrap)
    write(cluster.bootstrap, topic, numbers(5))
    with consumer(cluster.bootstrap, group) as reader:
        reader.commit(offsets=[TopicPartition(topic, 0, 3)], asynchronous=False)
    cluster.cli("cluster", "backup", backup)
    node.kill()
    shutil.rmtree(node.data)
    output(quorate("cluster", "restore", backup, "--name", node.name, "--data-dir", node.data))
    cluster.heal()
    write(cluster.bootstrap, topic, numbers(2))
    found = json.loads(cluster.cli("groups", group, "-o", "json"))
    assert (found["lag"], found["end"] > 7) == (4, True)
