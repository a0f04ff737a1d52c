"""Consumers of the other protocols serve a workflow's step, within its queue's rate limit."""

import json
from contextlib import closing, contextmanager
from types import SimpleNamespace

import pika
import pytest
from confluent_kafka import ShareConsumer
from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import until
from conformance.harness.driver import Driver

from harness.broker import running, unique


@pytest.fixture(scope="module")
def shop():
    amqp = next(ADDRESSES)
    with running(1, "--amqp-addr", amqp) as cluster:
        cluster.amqp = amqp
        yield cluster


@contextmanager
def over_amqp(cluster, queue):
    with pika.BlockingConnection(pika.URLParameters(f"amqp://guest:guest@{cluster.amqp}/")) as connection:
        channel = connection.channel()

        def serve():
            if method := channel.basic_get(queue)[0]:
                channel.basic_ack(method.delivery_tag)

        yield serve


@contextmanager
def over_http(cluster, queue):
    def serve():
        for message in cluster.http("POST", f"queues/{queue}/receive", {"wait_ms": 200})["messages"]:
            cluster.http("POST", f"queues/{queue}/settle", [{"lease": message["lease"], "result": "paid"}])

    yield serve


@contextmanager
def over_kafka(cluster, queue):
    """A poll accepts the records of the previous one."""
    with closing(ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "default"})) as consumer:
        consumer.subscribe([queue])
        yield lambda: consumer.poll(0.2)


@pytest.mark.parametrize(("consumer", "result"), [(over_amqp, None), (over_http, "paid"), (over_kafka, None)])
def test_a_consumer_serves_a_step_within_the_rate_limit(shop, consumer, result):
    workflow, bank, sales = unique(), unique(), unique()
    shop.cli("queue", "create", bank, "--rate", "1/h", "--burst", "2")
    shop.cli("queue", "create", sales)
    for id in "abc":
        order = {"customer": id, "cents": 5, "skus": [], "bank": bank, "sales": sales}
        shop.cli("workflow", "start", workflow, "--id", id, json.dumps(order))
        shop.cli("workflow", "signal", workflow, id, "payment", "true")

    def completed(serve):
        serve()
        return shop.http("GET", f"workflows/{workflow}/runs?state=completed")["runs"]

    worker = Driver("rust", SimpleNamespace(cluster=shop, namespace="default"))
    try:
        worker.write({"op": "checkout", "queue": workflow})
        with consumer(shop, bank) as serve:
            until("two runs", lambda: len(completed(serve)) >= 2)
            results = [shop.cli("workflow", "result", workflow, run["id"]) for run in completed(serve)]
            assert [json.loads(text) for text in results] == [result] * 2
            shop.cli("sub", "update", bank, "default", "--rate", "100/s")
            until("the third run", lambda: len(completed(serve)) == 3)
    finally:
        worker.kill()
