"""RabbitMQ's management API, as Flower and KEDA call it."""

import json
from urllib.parse import quote

import pytest
from conformance.harness.common import b64, pick, until

from harness.client import unique, x

COUNTS = ("messages", "messages_ready", "messages_unacknowledged")


@pytest.fixture
def node(trio):
    leader = trio.leader()
    return next(node for node in trio.nodes if node is not leader)


@pytest.fixture
def get(node):
    def get(path, expected=200):
        headers = {"Authorization": "Basic " + b64("guest:guest")}
        status, body = until(path, lambda: node.request("GET", f"/api/{path}", None, headers))
        assert status == expected, body
        return json.loads(body)

    return get


def test_a_queue_has_its_counts_on_every_path(client, get):
    client.publish(name := client.queue(unique("celery@host/é"), queue_type="quorum", max_length=9), "abc")
    client.channel.basic_qos(prefetch_count=1)
    client.wait(client.consume(name))
    shown = get(f"queues/%2F/{quote(name, safe='')}")
    listed = [next(it for it in get(path) if it["name"] == name) for path in ("queues", "queues/%2F")]
    for queue in [shown, *listed]:
        assert pick(queue, "vhost", "consumers", *COUNTS) == ("/", 1, 3, 2, 1)
        assert queue["message_stats"]["publish_details"]["rate"] >= 0
    assert pick(shown, "type", "durable", "arguments") == (
        "quorum",
        True,
        x(queue_type="quorum", max_length=9),
    )
    get("queues/%2F/absent", 404)
    get("queues/absent", 404)


def test_the_overview_adds_up_all_virtual_hosts(node, connect, get):
    node.cli("namespace", "create", vhost := unique())
    client = connect(virtual_host=vhost)
    client.publish(name := client.queue(), "ab")
    assert [pick(it, "vhost", "name", "messages") for it in get(f"queues/{vhost}")] == [(vhost, name, 2)]
    overview, queues = get("overview"), get("queues")
    assert name in [it["name"] for it in queues]
    assert (overview["rabbitmq_version"], overview["object_totals"]["queues"]) == ("4.2.0", len(queues))
    assert overview["queue_totals"]["messages"] == sum(it["messages"] for it in queues)


def test_queues_are_filtered_and_paged(client, get):
    prefix = unique()
    names = [client.queue(f"{prefix}.{suffix}") for suffix in ("1", "2", "3", "other")]
    query = f"name={quote(f'^{prefix}.[0-9]$')}&page_size=2&pagination=false"
    pages = [get(f"queues/%2F?page={page}&use_regex=true&{query}") for page in (1, 2)]
    assert [[it["name"] for it in page["items"]] for page in pages] == [names[:2], names[2:3]]
    assert pick(pages[1], "page", "page_count", "item_count", "filtered_count") == (2, 2, 1, 3)
    assert get(f"queues/%2F?page=1&use_regex=false&{query}")["items"] == []
    get("queues?page=0", 400)
    get("queues?page=1&use_regex=true&name=(", 400)
