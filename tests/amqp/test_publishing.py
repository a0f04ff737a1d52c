"""Confirms, returns, properties and transactions."""

from datetime import datetime, timezone
from decimal import Decimal

import pytest
from pika.exceptions import NackError, UnroutableError
from pika.spec import Basic, BasicProperties, Confirm, Connection, Queue, Tx

from harness.client import refused, unique
from harness.wire import method, publish


@pytest.mark.parametrize("exchange", ["", "amq.direct"])
def test_only_a_mandatory_message_is_returned_and_before_its_confirm(wire, exchange):
    wire.open().call(Confirm.Select())
    wire.send(publish("nowhere", b"dropped", exchange=exchange))
    assert wire.expect(Basic.Ack).delivery_tag == 1
    wire.send(publish("nowhere", b"returned", exchange=exchange, mandatory=True))
    assert wire.expect(Basic.Return) == Basic.Return(312, "NO_ROUTE", exchange, "nowhere")
    assert wire.body() == b"returned"
    assert wire.expect(Basic.Ack).delivery_tag == 2


@pytest.mark.parametrize("limit", ["max_length", "max_length_bytes"])
def test_a_full_queue_nacks_until_it_has_room(client, limit):
    queue = client.queue(overflow="reject-publish", **{limit: 2 if limit == "max_length" else 25_000})
    for letter in "ab":
        client.channel.basic_publish("", queue, letter * 10_000)
    with pytest.raises(NackError):
        client.channel.basic_publish("", queue, "c" * 10_000)
    assert set(client.drain(queue)) == set("ab")
    client.publish(queue, "d")
    assert client.drain(queue) == "d"


@pytest.mark.parametrize("exchange", ["", "amq.direct"])
def test_a_body_that_breaks_the_schema_is_nacked_alone(client, node, tmp_path, exchange):
    queue = client.queue()
    client.channel.queue_bind(queue, "amq.direct", queue)
    schema = tmp_path / "number.json"
    schema.write_text('{"type": "integer"}')
    node.cli("queue", "update", queue, "--schema", schema)
    client.channel.basic_publish(exchange, queue, "1")
    with pytest.raises(NackError):
        client.channel.basic_publish(exchange, queue, "x")
    client.channel.basic_publish(exchange, queue, "2")
    assert client.drain(queue) == "12"


@pytest.mark.parametrize("arguments", [{}, {"quorate_on_reject": "park"}])
def test_rejected_messages_do_not_fill_a_queue(client, arguments):
    queue = client.queue(max_length=1, overflow="reject-publish", **arguments)
    for body in "abc":
        client.publish(queue, body)
        client.reject(queue)


def test_a_limit_of_zero_nacks_without_a_consumer(client):
    with pytest.raises(NackError):
        client.publish(client.queue(max_length=0, overflow="reject-publish"), "a")


def test_a_returned_message_lacks_bcc(client):
    with pytest.raises(UnroutableError) as caught:
        client.channel.basic_publish(
            "", "nowhere", "a", BasicProperties(headers={"BCC": ["b"], "n": 1}), True
        )
    assert caught.value.messages[0].properties.headers == {"n": 1}


def test_a_header_can_hold_a_stack_trace(client):
    client.publish(queue := client.queue(), "a", headers=(headers := {"trace": "t" * 100_000}))
    assert client.get(queue).properties.headers == headers


def test_pipelined_messages_fill_a_queue_and_only_the_rest_are_nacked(client, wire):
    queue, outcomes = client.queue(max_length=3, overflow="reject-publish"), {}
    wire.open().call(Confirm.Select())
    wire.send(b"".join(publish(queue, b"%d" % number) for number in range(1, 7)))
    while len(outcomes) < 6:
        reply = wire.expect((Basic.Ack, Basic.Nack))
        for tag in range(1 if reply.multiple else reply.delivery_tag, reply.delivery_tag + 1):
            outcomes.setdefault(tag, type(reply))
    assert [outcomes[tag] for tag in range(1, 7)] == 3 * [Basic.Ack] + 3 * [Basic.Nack]
    assert client.drain(queue) == "123"


def test_unconfirmed_messages_keep_their_order_on_two_paths_and_survive_a_close(client, wire):
    paths = ["", client.exchange("fanout")]
    queue = client.bound(paths[1])
    messages = b"".join(publish(queue, b"%d" % number, exchange=paths[number % 2]) for number in range(10))
    wire.open().send(messages + method(Connection.Close(200, "", 0, 0), 0))
    wire.expect(Connection.CloseOk)
    assert client.drain(queue) == "0123456789"


def test_pipelined_methods_take_effect_in_order(wire):
    queue = unique()
    wire.open().send(
        method(Queue.Declare(queue=queue, nowait=True))
        + publish(queue, b"early", exchange="amq.direct")
        + method(Queue.Bind(queue=queue, exchange="amq.direct", routing_key=queue, nowait=True))
        + publish(queue, b"bound", exchange="amq.direct")
    )
    # An empty name means the queue that the channel declared last.
    wire.call(Basic.Get(queue=""))
    assert wire.body() == b"bound"


def test_all_properties_arrive_unchanged(client):
    headers = {"s": "é", "n": -(2**40), "b": b"\xff", "t": True, "v": None, "d": Decimal("1.5")}
    headers |= {"Nested table": {"a": [1, {"b": ""}]}, "at": datetime(2020, 1, 2, tzinfo=timezone.utc)}
    names = ["content_encoding", "correlation_id", "reply_to", "message_id", "type", "app_id", "cluster_id"]
    sent = {name: name for name in names} | {"content_type": "t" * 255, "user_id": "guest"}
    sent |= {"delivery_mode": 1, "priority": 200, "expiration": "3600000", "timestamp": 7}
    client.publish(queue := client.queue(), "a", headers=headers, **sent)
    received = vars(client.get(queue).properties)
    assert headers.items() <= received.pop("headers").items()
    assert received == sent


@pytest.mark.parametrize("size", [0, 300_000])
def test_a_body_is_split_at_the_negotiated_frame_size(client, wire, size):
    body = b"0123456789" * (size // 10)
    client.channel.basic_publish("", queue := client.queue(), body)
    wire.open(frame_max=8192).call(Basic.Get(queue=queue))
    wire.frame()
    while body:
        frame = wire.frame()
        assert len(frame) <= 8192
        assert body.startswith(frame[7:-1])
        body = body[len(frame) - 8 :]
    wire.call(Basic.Qos())


@pytest.mark.parametrize(("end", "expected"), [("tx_commit", ["", "bc"]), ("tx_rollback", ["a", ""])])
def test_a_transaction_acknowledges_and_publishes_together(client, connect, end, expected):
    exchange, worker = client.exchange("fanout"), connect(tx=True)
    source, target = client.queue(), client.bound(exchange)
    client.publish(source, "a")
    worker.channel.basic_ack(worker.get(source).tag)
    worker.publish("", "b", exchange)
    worker.publish(target, "c")
    assert worker.ready(target) == 0
    getattr(worker.channel, end)()
    worker.channel.tx_commit()
    worker.close()
    assert [client.drain(source), client.drain(target)] == expected


def test_a_transaction_with_a_full_queue_changes_nothing(client, connect):
    source, free, full = client.queue(), client.queue(), client.queue(max_length=1, overflow="reject-publish")
    client.publish(source, "a")
    worker = connect(tx=True)
    worker.channel.basic_ack(worker.get(source).tag)
    worker.publish(free, "b")
    worker.publish(full, "cd")
    with refused(406):
        worker.channel.tx_commit()
    assert (client.next(source).body, client.drain(free), client.drain(full)) == ("a", "", "")


def test_a_transaction_returns_an_unroutable_message_and_stores_the_others(client, wire):
    queue = client.queue()
    wire.open().call(Tx.Select())
    wire.send(publish("nowhere", b"a", mandatory=True) + publish(queue, b"b") + method(Tx.Commit()))
    wire.expect(Basic.Return)
    assert wire.body() == b"a"
    wire.expect(Tx.CommitOk)
    assert client.drain(queue) == "b"
