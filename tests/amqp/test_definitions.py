"""RabbitMQ's definitions.json, as an import and as a policy file."""

import json
from contextlib import closing

import pytest

from harness.broker import quorate, running
from harness.client import Client, bodies, x


@pytest.fixture
def file(tmp_path):
    def write(**definitions):
        (path := tmp_path / "definitions.json").write_text(json.dumps(definitions))
        return path

    return write


def test_an_import_creates_the_topology_and_can_be_repeated(node, connect, file):
    common = {"vhost": "imported", "durable": True, "auto_delete": False, "arguments": {}}
    binding = {"vhost": "imported", "source": "events", "routing_key": "eu.#", "arguments": []}
    path = file(
        rabbit_version="4.2.0",
        vhosts=[{"name": "imported"}],
        exchanges=[common | {"name": "events", "type": "topic", "internal": False}],
        queues=[common | {"name": "orders", "arguments": x(max_priority=5)}],
        bindings=[binding | {"destination": "orders", "destination_type": "queue"}],
        policies=[{"name": "short", "pattern": "^ord", "definition": {"max-length": 2.0}}],
    )
    node.cli("amqp", "import", path)
    client = connect(virtual_host="imported")
    client.publish("eu.paid", "abc", "events")
    client.publish("us.paid", "d", "events")
    node.cli("amqp", "import", path)
    assert client.drain(client.queue("orders", max_priority=5)) == "bc"
    assert "events" in node.cli("exchange", "list", "--namespace", "imported")


def test_an_import_with_an_unsupported_queue_creates_nothing(node, client, file):
    queues = [{"name": it, "durable": True, "arguments": x(queue_type=it)} for it in ("quorum", "stream")]
    queues += [{"name": " a", "durable": True}, {"name": "log", "durable": True, "type": "stream"}]
    done = quorate("amqp", "import", file(queues=queues), "--endpoint", f"http://{node.client}")
    assert done.returncode != 0
    assert all(f"queue '{name}'" in done.stderr for name in ("stream", " a", "log"))
    assert not client.exists("quorum")


def test_the_best_matching_policy_supplies_missing_arguments(file):
    short = {"pattern": r"^(?!amq\.|(oth)er).*", "definition": {"max-length": 1}}
    ordered = {"pattern": "ordered$", "priority": 1, "definition": x(quorate_order="key")}
    with (
        running(1, "--amqp-policy", file(policies=[short, ordered])) as cluster,
        closing(Client(cluster.nodes[0].port)) as client,
    ):
        queues = [client.queue("p.short"), client.queue("p.own", max_length=2), client.queue("other")]
        for queue in [*queues, client.queue("p.ordered")]:
            client.publish(queue, "abc")
        assert [client.drain(queue) for queue in queues] == ["c", "bc", "abc"]
        inbox = client.wait(client.consume(client.queue("p.ordered")))
        client.channel.basic_reject(inbox[0].tag)
        assert bodies(client.wait(inbox, 2)) == "aa"


def test_a_node_does_not_start_with_an_unsupported_policy(file):
    path = file(policies=[{"pattern": "", "definition": {"federation-upstream": "far"}}])
    with pytest.raises(RuntimeError, match="federation-upstream"), running(1, "--amqp-policy", path):
        pass
