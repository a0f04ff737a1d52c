"""Where the partitions of topics go, and what that means for native queues."""

import os
import re
import subprocess

import pytest
from confluent_kafka import Producer
from conformance.harness.common import ENVIRONMENT, PATIENCE, until

from harness.broker import output

from .clients import consumer, create, read_all, send, settings, take, values, write
from .wire import Code, Link


def use_local_key(tenant):
    output(tenant.run("publish", "orders", "one book", "--key", "anna"))
    [job] = tenant.http("POST", "queues/orders/receive", {"wait_ms": 30_000})["messages"]
    parts = {"settle": [{"lease": job["lease"]}], "put": [{"key": "anna/total", "value": "1"}]}
    tenant.http("POST", f"transact?partition={job['partition']}", parts)


def widen(tenant, topic, count):
    topics = [{"name": topic, "count": count, "assignments": None}]
    [raised] = tenant.link.call("CreatePartitions", 1, topics=topics, timeout_ms=30_000).results
    assert raised.error_code == Code.NONE


@pytest.mark.parametrize("is_topic_first", [False, True])
def test_a_topic_leaves_local_keys_to_a_native_queue(tenant, is_topic_first):
    if is_topic_first:
        tenant.create("early", 7)
    tenant.http("PUT", "queues/orders", {"order": "key", "partitions": 4, "shards": 1})
    tenant.create("clicks", 4)
    use_local_key(tenant)
    widen(tenant, "clicks", 8)
    use_local_key(tenant)


def test_the_workers_of_a_topic_keep_local_keys_beside_other_topics(tenant):
    tenant.create("orders", 4)
    tenant.http("PUT", "queues/orders/subscriptions/default", {"order": "key"})
    tenant.create("clicks", 4)
    use_local_key(tenant)
    widen(tenant, "orders", 8)
    use_local_key(tenant)


def test_new_partitions_use_all_shards_of_a_namespace_that_was_spread_late(start):
    cluster = start(size=1)
    create(cluster.bootstrap, 2)
    cluster.cli("namespace", "update", "default", "--partitions=3", "--timeout=60s")
    create(cluster.bootstrap, 9)
    [namespace] = cluster.http("GET", "namespaces")["namespaces"]
    assert namespace["partition_shards"][:3] == [0, 0, 1]
    assert sorted(namespace["partition_shards"][3:]) == [0, 0, 0, 1, 1, 1]


def test_open_transactions_and_a_group_survive_the_spreading_of_a_topic(start):
    cluster = start()
    topic = create(cluster.bootstrap, 6)
    producers = [Producer(settings(cluster.bootstrap, {"transactional.id": f"t{it}"})) for it in range(4)]

    def send_to_all(step):
        for number, producer in enumerate(producers):
            value = b"%d-%d" % (number, step)
            send(producer, topic, [{"value": value, "partition": it} for it in range(6)])

    with consumer(cluster.bootstrap) as reader:
        reader.subscribe([topic])
        write(cluster.bootstrap, topic, [b"first"], partition=1)
        assert values(take(reader, 1)) == [b"first"]
        reader.commit(asynchronous=False)
        for producer in producers:
            producer.init_transactions(PATIENCE)
            producer.begin_transaction()
        send_to_all(0)
        cluster.cli("namespace", "update", "default", "--shards=3")
        send_to_all(1)
        producers.pop().abort_transaction(PATIENCE)
        for producer in producers:
            producer.commit_transaction(PATIENCE)
        expected = [b"%d-%d" % (number, step) for number in range(3) for step in range(2)] * 6
        assert sorted(values(take(reader, 36))) == sorted(expected)
    assert sorted(values(read_all(cluster.bootstrap, topic, 6))) == sorted([*expected, b"first"])
    [namespace] = cluster.http("GET", "namespaces")["namespaces"]
    assert namespace["partition_shards"] == [0, 2, 1, 0, 2, 1]


def test_dev_spreads_the_leaders_of_a_topic(tmp_path):
    log = tmp_path / "log"
    command = [os.environ["QUORATE_BIN"], "dev", "--port-base", "0", "--kafka", "0"]
    with log.open("w") as file:
        process = subprocess.Popen(command, cwd=tmp_path, env=ENVIRONMENT, stdout=file, stderr=file)
    try:
        address = until("the address", lambda: re.search(r"Kafka at (\S+)\n", log.read_text()))[1]
        topic = create(address, 25)
        with Link(address) as link:

            def leaders():
                return {it.leader_id for it in link.metadata(topic).topics[0].partitions} - {-1}

            until("three leaders", lambda: len(leaders()) == 3)
    finally:
        process.kill()
        process.wait()
