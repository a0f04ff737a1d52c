"""RabbitMQ's definitions.json, policies, and the topology in `quorate export`."""

import json
from contextlib import closing

import pytest
from pika.spec import Basic, Channel

from harness.broker import running
from harness.client import Client, bodies, refused, unique, x
from harness.wire import method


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
    done = node.run("amqp", "import", file(queues=queues))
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
        queues = [client.queue("p.short"), client.queue("p.own", max_length=0), client.queue("other")]
        for queue in [*queues, client.queue("p.ordered")]:
            client.publish(queue, "abc")
        assert [client.drain(queue) for queue in queues] == ["c", "", "abc"]
        inbox = client.wait(client.consume(client.queue("p.ordered")))
        client.channel.basic_reject(inbox[0].tag)
        assert bodies(client.wait(inbox, 2)) == "aa"


def test_a_node_does_not_start_with_an_invalid_policy(file):
    path = file(policies=[{"pattern": "", "definition": {"overflow": "spill"}}])
    with pytest.raises(RuntimeError, match="x-overflow"), running(1, "--amqp-policy", path):
        pass


def policy(name, **definition):
    """Applies to the names that start with its own."""
    definition = {key.replace("_", "-"): value for key, value in definition.items()}
    return {"name": name, "pattern": f"^{name}", "definition": definition}


@pytest.mark.parametrize("key", ["federation-upstream", "max-lenght"])
def test_a_policy_key_without_effect_is_imported_with_a_warning(node, file, key):
    done = node.run("amqp", "import", file(policies=[policy(unique(), expires=9000, **{key: "far"})]))
    assert (done.returncode, f"no effect: {key}\n" in done.stderr) == (0, True)


def test_the_lower_limit_of_a_policy_and_an_argument_applies(node, client, file):
    queues = [client.queue(f"{(name := unique())}.old", max_length=3)]
    node.cli("amqp", "import", file(policies=[policy(name, max_length=2)]))
    queues += [client.queue(f"{name}.{limit}", max_length=limit) for limit in (1, 3)]
    for queue in queues:
        client.publish(queue, "abcd")
    assert [client.drain(queue) for queue in queues] == ["cd", "d", "cd"]


def test_a_policy_reaches_old_and_new_topology_on_every_node_until_it_is_deleted(trio, file):
    first, second, third = trio.nodes
    with closing(Client(first.port)) as client:
        dead, name = client.bound(sink := client.exchange("fanout")), unique()
        old = client.queue(f"{name}.old")
        client.channel.exchange_declare(name)
        rule = policy(name, max_length=1, dead_letter_exchange=sink, alternate_exchange=sink)
        second.cli("amqp", "import", file(policies=[rule]))
        assert name in third.cli("amqp", "policies")
        new = client.queue(f"{name}.new")
        for key, letters, exchange in [(old, "ab", ""), (new, "cd", ""), ("", "e", name)]:
            client.publish(key, letters, exchange)
            assert client.next(dead).body == letters[0]
        # Programs declare as before.
        client.queue(old)
        client.channel.exchange_declare(name)
        third.cli("amqp", "delete-policy", name)
        assert name not in second.cli("amqp", "policies")
        for key, exchange in [(old, ""), (new, ""), ("", name)]:
            client.publish(key, "f", exchange)
        assert [client.drain(queue) for queue in (old, new, dead)] == ["bf", "df", ""]


def test_a_policy_changes_the_timeout_of_a_running_consumer(node, client, wire, file):
    client.publish(queue := client.queue(), "a")
    wire.open().call(Basic.Consume(queue=queue))
    wire.expect(Basic.Deliver)
    wire.body()
    node.cli("amqp", "import", file(policies=[policy(queue, consumer_timeout=1000)]))
    assert "timed out" in wire.expect(Channel.Close).reply_text


@pytest.mark.parametrize(("arguments", "parked"), [({}, 1), ({"x-quorate-on-reject": "discard"}, 0)])
def test_a_policy_parks_the_next_reject_of_a_running_consumer(node, client, wire, file, arguments, parked):
    parks = file(policies=[policy(queue := client.queue(), quorate_on_reject="park")])
    if arguments:
        node.cli("amqp", "import", parks)
    client.publish(queue, "a")
    wire.open().call(Basic.Consume(queue=queue, arguments=arguments))
    wire.expect(Basic.Deliver)
    wire.body()
    node.cli("amqp", "import", parks)
    wire.send(method(Basic.Reject(delivery_tag=1, requeue=False), 1))
    wire.call(Channel.Close(200, "", 0, 0))
    stat = json.loads(node.cli("stat", queue, "-o", "json"))
    assert (stat["length"], stat["parked"]) == (parked, parked)


def test_a_policy_for_exhausted_messages_spares_queues_without_a_delivery_limit(node, client, file):
    node.cli("amqp", "import", file(policies=[policy(name := unique(), quorate_on_exhausted="park")]))
    client.publish(queue := client.queue(name), "a")
    assert client.drain(queue) == "a"


def test_a_refused_declaration_names_its_policy(node, client, file):
    node.cli("amqp", "import", file(policies=[policy(name := unique(), quorate_order="key")]))
    with refused(406, f"policy '{name}' sets x-quorate-order"):
        client.queue(name, max_priority=3)


def test_an_export_carries_the_topology_to_another_cluster(file, tmp_path):
    def declare(client):
        client.channel.exchange_declare("rest", "fanout", internal=True)
        client.channel.exchange_declare("in", "headers", arguments={"alternate-exchange": "rest"})
        client.channel.exchange_declare("late", "x-delayed-message", arguments=x(delayed_type="fanout"))
        client.queue("work", queue_type="quorum", message_ttl=3_600_000, dead_letter_exchange="rest")
        client.queue("short", single_active_consumer=True, max_priority=5)
        client.queue("none", max_length=0)

    with running(1) as cluster, closing(Client(cluster.nodes[0].port)) as client:
        cluster.nodes[0].cli("amqp", "import", file(policies=[policy("short", max_length=2)]))
        declare(client)
        client.channel.exchange_bind("in", "amq.topic", "a.#")
        client.channel.queue_bind("work", "in", arguments={"n": 1, "x-match": "any", "x-owner": "a"})
        client.channel.queue_bind("short", "rest")
        client.channel.queue_bind(client.channel.queue_declare("", exclusive=True).method.queue, "rest")
        exported = cluster.nodes[0].cli("export")
    assert "amq.gen-" not in exported
    (path := tmp_path / "export.yaml").write_text(exported)
    with running(1) as cluster, closing(Client(cluster.nodes[0].port)) as client:
        [node] = cluster.nodes
        node.cli("import", path)
        assert "0 changes" in node.cli("import", path)
        assert node.cli("export") == exported
        declare(client)
        client.publish("a.b", "ab", "amq.topic")
        client.publish("a.b", "c", "amq.topic", headers={"n": 1})
        client.reject("work")
        client.publish(later := client.queue("short.later"), "abc")
        client.publish("none", "a")
        assert [client.drain(queue) for queue in ("short", later, "none")] == ["bc", "bc", ""]
