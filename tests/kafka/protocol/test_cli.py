"""The CLI's commands for queues, applied to topics."""

import json

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from .clients import create, numbers, read_all, result, settings, values, write


def length(cluster, topic):
    return json.loads(cluster.cli("queue", "show", topic, "-o", "json"))["stat"]["length"]


def test_a_topic_without_a_subscription_shows_its_size(cluster, bootstrap):
    topic, admin = create(bootstrap, 2), AdminClient(settings(bootstrap))
    write(bootstrap, topic, numbers(10), partition=0)
    write(bootstrap, topic, numbers(5), partition=1)
    assert length(cluster, topic) == 15
    result(admin.delete_records([TopicPartition(topic, 0, 4)]))
    assert length(cluster, topic) == 11


def test_a_purge_deletes_the_records_of_a_topic(cluster, bootstrap):
    topic = create(bootstrap, 2)
    for partition in range(2):
        write(bootstrap, topic, numbers(3), partition=partition)
    cluster.cli("queue", "purge", topic)
    write(bootstrap, topic, [b"later"])
    assert values(read_all(bootstrap, topic, 2)) == [b"later"]
    assert length(cluster, topic) == 1


def test_an_import_needs_the_topic_and_adds_its_subscriptions(start, tmp_path):
    cluster, file = start(), tmp_path / "definitions.yaml"
    topic, admin = create(cluster.bootstrap, 2), AdminClient(settings(cluster.bootstrap))
    cluster.cli("sub", "create", topic, "workers")
    file.write_text(cluster.cli("export"))
    result(admin.delete_topics([topic]))
    refused = cluster.run("import", file)
    assert refused.returncode != 0
    assert "create the topic with a Kafka client" in refused.stderr
    create(cluster.bootstrap, 2, {"retention.ms": "60000"}, topic)
    cluster.cli("import", file)
    assert json.loads(cluster.cli("sub", "list", topic, "-o", "json"))["name"] == "workers"
