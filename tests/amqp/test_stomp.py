"""STOMP, which shares the AMQP gateway's queues."""

import pika
import pytest
from conformance.harness.common import until

from harness.client import unique
from harness.stomp import RefusedError, letters

ODD = "a:b\\n\nü\r"


@pytest.mark.parametrize("version", ["1.0", "1.1", "1.2"])
def test_a_message_keeps_its_body_and_headers(stomp, version):
    session, queue = stomp(version), f"/queue/{unique()}"
    own = {"content-type": "a/b", "priority": "3", "persistent": "true", "timestamp": "17", "app-id": "x"}
    own["note"] = ODD if version == "1.2" else "c:\\temp"
    session.call("SEND", b"a\0b", destination=queue, subscription="forged", **own)
    session.subscribe(queue, id="s", ack="client")
    [message] = session.receive()
    assert message.body == b"a\0b"
    assert message.headers.items() >= (own | {"destination": queue, "subscription": "s"}).items()
    assert ("ack" in message.headers) == (version == "1.2")
    session.settle("ACK", message)


def test_amqp_and_native_clients_exchange_messages_with_stomp(node, stomp, client):
    session, queue = stomp(), client.queue()
    session.send(f"/amq/queue/{queue}", "a", correlation_id="c", colour="red")
    _, properties, body = client.get(queue, auto_ack=True)
    assert (body, properties.correlation_id, properties.headers) == ("a", "c", {"colour": "red"})

    headers = {"count": 7, "long": "x" * 1000, "ack": "forged"}
    client.channel.basic_publish("", queue, "b", pika.BasicProperties(headers=headers, type="t"))
    node.cli("publish", queue, "c", "--header", "colour=blue")
    session.subscribe(f"/queue/{queue}")
    of_amqp, native = session.receive(2)
    assert of_amqp.headers.items() >= {"count": "7", "long": "x" * 1000, "type": "t"}.items()
    assert "ack" not in of_amqp.headers
    assert (native.body, native.headers["colour"]) == (b"c", "blue")


def test_a_cumulative_ack_covers_only_its_subscription(stomp, client):
    session, queues = stomp(), [client.queue(), client.queue()]
    for queue in queues:
        client.publish(queue, "abc")
        session.subscribe(f"/queue/{queue}", ack="client")
        messages = session.receive(3)
    session.settle("ACK", messages[1])
    session.call("DISCONNECT")
    until("the requeues", lambda: [client.ready(queue) for queue in queues] == [3, 1])
    assert client.drain(queues[1]) == "c"


def test_a_nack_requeues_or_rejects_one_message(stomp, client):
    session, dead = stomp(), client.queue()
    queue = client.queue(dead_letter_exchange="", dead_letter_routing_key=dead)
    client.publish(queue, "ab")
    session.subscribe(f"/amq/queue/{queue}", ack="client-individual", prefetch_count=1)
    session.settle("NACK", *session.receive())
    [again] = session.receive()
    assert (again.body, again.headers["redelivered"]) == (b"a", "true")
    session.settle("NACK", again, requeue="false")
    assert (letters(session.receive()), client.next(dead).body) == ("b", "a")


def test_a_transaction_takes_effect_whole_and_only_at_its_commit(stomp, client):
    session, source, target = stomp(), client.queue(), client.queue()
    client.publish(source, "a")
    session.subscribe(f"/queue/{source}", ack="client-individual")
    [message] = session.receive()
    for name in "xy":
        session.call("BEGIN", transaction=name)
        session.send(f"/queue/{target}", name, transaction=name)
        session.settle("ACK", message, transaction=name)
    session.send(f"/queue/{target}", "1")
    session.call("ABORT", transaction="x")
    assert client.drain(target) == "1"
    session.call("COMMIT", transaction="y")
    session.send(f"/queue/{target}", "2")
    assert client.drain(target) == "y2"
    session.close()
    until("the close", lambda: client.channel.queue_declare(source, passive=True).method.consumer_count == 0)
    assert client.drain(source) == ""


@pytest.mark.parametrize("is_missing", [False, True])
def test_a_refused_transaction_stores_nothing(stomp, client, is_missing):
    session, roomy = stomp(), client.queue()
    other = unique() if is_missing else client.queue(max_length=1, overflow="reject-publish")
    session.call("BEGIN", transaction="t")
    session.send(f"/amq/queue/{roomy}", "a", transaction="t")
    session.send(f"/amq/queue/{other}", "bc", transaction="t")
    with pytest.raises(RefusedError):
        session.call("COMMIT", transaction="t")
    assert client.drain(roomy) == ""


def test_no_receipt_confirms_a_message_that_was_not_stored(stomp, client):
    full = client.queue(max_length=1, overflow="reject-publish")
    with pytest.raises(RefusedError, match="Message rejected") as refused:
        stomp().send(f"/amq/queue/{full}", "ab")
    assert refused.value.frame.headers["receipt-id"] == "1"

    session, deleted = stomp(), unique()
    session.send(f"/queue/{deleted}", "a")
    client.channel.queue_delete(deleted)
    with pytest.raises(RefusedError, match="not_found"):
        session.send(f"/queue/{deleted}", "b")


def test_a_durable_subscription_keeps_messages_until_it_is_removed(stomp):
    topic = unique()
    durable = {"id": "mine", "durable": "true", "auto_delete": "false"}
    first, publisher = stomp(), stomp()
    first.subscribe(f"/topic/{topic}.*", **durable)
    first.subscribe(f"/topic/{topic}.#")
    first.call("DISCONNECT")
    publisher.send(f"/topic/{topic}.a%2Fb", "a")

    second = stomp()
    second.subscribe(f"/topic/{topic}.#")
    second.subscribe(f"/topic/{topic}.*", **durable)
    [kept] = second.receive()
    assert (kept.headers["subscription"], kept.headers["destination"]) == ("mine", f"/topic/{topic}.a%2Fb")
    second.call("UNSUBSCRIBE", **durable)
    publisher.send(f"/topic/{topic}.a", "b")
    assert letters(second.receive()) == "b"
    second.call("UNSUBSCRIBE", id=f"/topic/{topic}.#")
    second.subscribe(f"/topic/{topic}.*", **durable)
    publisher.send(f"/topic/{topic}.a", "c")
    assert letters(second.receive()) == "c"


def test_a_reply_reaches_the_temporary_queue_of_its_request(stomp):
    caller, server, queue = stomp(), stomp(), f"/queue/{unique()}"
    server.subscribe(queue)
    caller.send(queue, "q", reply_to="/temp-queue/answers")
    server.send(server.receive()[0].headers["reply-to"], "a")
    [answer] = caller.receive()
    assert (answer.body, answer.headers["subscription"]) == (b"a", "/temp-queue/answers")


def test_a_subscriber_is_told_when_its_queue_is_deleted(stomp, client):
    session, queue = stomp(), client.queue()
    session.subscribe(f"/queue/{queue}")
    client.channel.queue_delete(queue)
    with pytest.raises(RefusedError, match="Server cancelled subscription"):
        session.receive()


def test_the_host_is_a_namespace_or_the_name_of_the_server(node, stomp, client):
    node.cli("namespace", "create", namespace := unique())
    for host in "/", "localhost", "127.0.0.1", "broker.example.com", namespace:
        stomp(host=host).send(f"/queue/{namespace}", "a")
    assert client.drain(namespace) == "aaaa"
    for headers in {"host": "shoop"}, {"login": "guest", "passcode": "wrong"}:
        with pytest.raises(RefusedError, match="Bad CONNECT"):
            stomp(**headers)


def test_heartbeats_are_sent_and_a_silent_client_is_closed(stomp):
    session = stomp(heart_beat="1,1")
    assert session.connected.headers["heart-beat"] == "1000,1000"
    assert set(session.input.read()) == {ord("\n")}


@pytest.mark.parametrize("size", [(64 << 10) + 1, 4 << 20])
def test_a_large_body_needs_no_length(stomp, size):
    session, queue = stomp(), f"/queue/{unique()}"
    session.call("SEND", b"x" * size, destination=queue)
    session.subscribe(queue)
    assert session.receive()[0].body == b"x" * size


@pytest.mark.parametrize(
    ("sent", "cause"),
    [
        (b"SEND\n\n\0", '"destination"'),
        (b"SEND\ndestination:/queues/a\n\n\0", "Invalid destination"),
        (b"SEND\ndestination:/topic/a\ncontent-length:99999999\n\n", "Frame too large"),
        (b"SEND\ndestination:/topic/a\ncontent-length:1\n\nab\0", "no NUL follows"),
        (b"SEND\ndestination:/topic/a\n\n" + b"x" * (5 << 20), "needs content-length"),
        (b"SEND\ndestination:/topic/a\npriority:high\n\n\0", '"priority"'),
        (b"SEND\ndestination:/topic/a\ntransaction:t\n\n\0", "has not begun"),
        (b"SEND\ndestination:/exchange/none/a\n\n\0", "not_found"),
        (b"SUBSCRIBE\ndestination:/amq/queue/none\nid:1\n\n\0", "not_found"),
        (b"SUBSCRIBE\ndestination:/topic/a\nid:1\n\n\0" * 2, "Duplicated subscription"),
        (b"UNSUBSCRIBE\nid:1\n\n\0", "No subscription found"),
        (b"ACK\nid:T_1@@session-other@@1\n\n\0", '"id"'),
        (b"CONNECT\n\n\0", "Bad command"),
    ],
    ids=lambda it: it if isinstance(it, str) else "",
)
def test_a_bad_frame_names_its_cause_and_ends_the_connection(stomp, sent, cause):
    session = stomp()
    session.socket.sendall(sent)
    with pytest.raises(RefusedError, match=cause):
        session.read()
    assert session.input.read() == b""


def test_an_error_names_its_own_frame_among_pipelined_ones(stomp, client):
    session, queue = stomp(), client.queue()
    for number, name in enumerate([queue] * 20 + [unique()]):
        session.write("SEND", destination=f"/amq/queue/{name}", receipt=number)
    assert [session.read().headers["receipt-id"] for _ in range(20)] == list(map(str, range(20)))
    with pytest.raises(RefusedError) as refusal:
        session.read()
    assert refusal.value.frame.headers["receipt-id"] == "20"
