"""RabbitMQ's reply codes and phrases, which client libraries match on."""

import pytest
from pika.spec import Basic, Channel, Confirm, Connection, Exchange, Queue, Tx

from harness.broker import output, quorate
from harness.client import refused, unique, x
from harness.wire import header, method, publish

Q, X = "errors.queue", "errors.exchange"
NO_QUEUE = "NOT_FOUND - no queue 'absent' in vhost '/'"
NO_EXCHANGE = "NOT_FOUND - no exchange 'absent' in vhost '/'"
# The last method fails.
CASES = [
    (404, NO_QUEUE, Queue.Declare(queue="absent", passive=True)),
    (404, NO_QUEUE, Queue.Bind(queue="absent", exchange=X)),
    (404, NO_QUEUE, Queue.Purge(queue="absent")),
    (404, NO_QUEUE, Basic.Get(queue="absent")),
    (404, NO_QUEUE, Basic.Consume(queue="absent")),
    (404, NO_EXCHANGE, Exchange.Declare(exchange="absent", passive=True)),
    (404, NO_EXCHANGE, Exchange.Bind(destination="absent", source=X)),
    (404, NO_EXCHANGE, Queue.Bind(queue=Q, exchange="absent")),
    (403, "reserved prefix 'amq.*'", Queue.Declare(queue="amq.mine")),
    (403, "reserved prefix 'amq.*'", Exchange.Declare(exchange="amq.mine")),
    (403, "ACCESS_REFUSED", Exchange.Delete(exchange="amq.topic")),
    (403, "default exchange", Queue.Bind(queue=Q, exchange="")),
    (406, "PRECONDITION_FAILED - inequivalent arg 'durable'", Queue.Declare(queue=Q)),
    (406, "inequivalent arg 'x-expires'", Queue.Declare(queue=Q, durable=True, arguments=x(expires=9000))),
    (406, "inequivalent arg 'type'", Exchange.Declare(exchange=X, type="topic")),
    (406, "not empty", Queue.Delete(queue=Q, if_empty=True)),
    (406, "in use", Exchange.Delete(exchange=X, if_unused=True)),
    (406, "in use", Queue.Declare(exclusive=True), Basic.Consume(), Queue.Delete(if_unused=True)),
    (406, "unknown delivery tag 7", Basic.Ack(7)),
    (406, "not transactional", Tx.Commit()),
    (406, "cannot switch from confirm to tx", Confirm.Select(), Tx.Select()),
    (406, "cannot switch from tx to confirm", Tx.Select(), Confirm.Select()),
    (406, "cannot acknowledge", Basic.Consume(queue="amq.rabbitmq.reply-to")),
    (406, "x-match", Queue.Bind(queue=Q, exchange="amq.headers", arguments=x(match="most"))),
    (404, "no exchange 'a\ufffd'", Exchange.Declare(exchange="a\0", passive=True)),
    (502, "NUL", Basic.Publish(routing_key="a\0")),
    (502, "NUL", Basic.Consume(queue=Q, consumer_tag="a\0")),
    (502, "NUL", Basic.Cancel(consumer_tag="a\0")),
    (530, "reuse consumer tag", Queue.Declare(exclusive=True), *2 * [Basic.Consume(consumer_tag="a")]),
    (540, "active=false", Channel.Flow(False)),
    (540, "prefetch_size", Basic.Qos(prefetch_size=1)),
    (540, "requeue=false", Basic.Recover(requeue=False)),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case[0]}-{case[-1].NAME}")
def test_a_refusal_names_its_method(client, wire, case):
    code, phrase, *before, failing = case
    client.channel.exchange_declare(X)
    client.channel.queue_bind(client.queue(Q), X)
    client.publish(Q, "a")
    wire.open()
    for request in before:
        wire.call(request)
    wire.send(method(failing))
    close = wire.expect(Connection.Close if code >= 500 else Channel.Close)
    assert (close.reply_code, close.class_id << 16 | close.method_id) == (code, failing.INDEX)
    assert phrase in close.reply_text


@pytest.mark.parametrize(
    ("code", "phrase", "options"),
    [
        (404, NO_EXCHANGE, {"exchange": "absent"}),
        (406, "user_id property set to 'other'", {"user_id": "other"}),
        (406, "invalid expiration", {"expiration": "soon"}),
        (406, "reply consumer does not exist", {"reply_to": "amq.rabbitmq.reply-to"}),
    ],
)
def test_a_bad_message_closes_the_channel(client, code, phrase, options):
    with refused(code, phrase):
        client.publish("key", "a", **options)


def test_an_internal_exchange_refuses_publishers(client):
    exchange = client.exchange("fanout", internal=True)
    with refused(403, "internal exchange"):
        client.publish("", "a", exchange)


def test_a_closed_channel_discards_frames_and_can_be_opened_again(client, wire):
    queue = client.queue()
    wire.open().send(method(Basic.Ack(1)) + publish(queue, b"a"))
    wire.expect(Channel.Close)
    wire.send(publish(queue, b"b") + method(Channel.CloseOk()))
    wire.call(Channel.Open())
    assert wire.call(Queue.Declare(queue=queue, passive=True)).message_count == 0


def test_a_long_reply_text_is_cut_between_characters(client):
    with refused(404, "no queue 'ééé"):
        client.ready("é" * 120)


def test_removing_what_is_absent_succeeds(client):
    client.channel.queue_delete("absent")
    client.channel.exchange_delete("absent")
    client.channel.queue_unbind(client.queue(), "amq.direct", "absent")


BAD = x(message_ttl=-1, expires=0, max_length="many", overflow="spill", max_priority=256, quorate_odd=1)
BAD |= x(dead_letter_routing_key="no exchange", quorate_order="random", quorate_backoff="soon")


@pytest.mark.parametrize("name", BAD)
def test_a_bad_queue_argument_is_named_and_creates_nothing(client, name):
    with refused(406, name):
        client.channel.queue_declare(queue := unique(), arguments={name: BAD[name]})
    client.reopen()
    assert not client.exists(queue)


UNSUPPORTED = {
    "stream": Queue.Declare(queue="stream", durable=True, arguments=x(queue_type="stream")),
    "x-consistent-hash": Exchange.Declare(exchange="hash", type="x-consistent-hash"),
    "x-delayed-type": Exchange.Declare(exchange="late", type="x-delayed-message"),
    "x-quorate-odd": Exchange.Declare(exchange="odd", arguments=x(quorate_odd=1)),
    "x-quorate-even": Basic.Consume(arguments=x(quorate_even=1)),
    "reject-publish-dlx": Queue.Declare(queue="full", arguments=x(overflow="reject-publish-dlx")),
}


@pytest.mark.parametrize("name", UNSUPPORTED)
def test_an_unsupported_feature_is_named(wire, name):
    wire.open().call(Queue.Declare(exclusive=True))
    wire.send(method(UNSUPPORTED[name]))
    assert name in wire.expect((Channel.Close, Connection.Close)).reply_text


ACCEPTED = {
    "queue argument": lambda it: it.queue(description="text"),
    "exchange argument": lambda it: it.exchange("direct", arguments=x(ha_policy="all")),
    "consumer argument": lambda it: it.consume(it.queue(), arguments=x(unheard_of=1)),
    "added consumer timeout": lambda it: it.queue(it.queue(), consumer_timeout=3_600_000),
}


@pytest.mark.parametrize("name", ACCEPTED)
def test_an_argument_that_rabbitmq_ignores_is_accepted(client, name):
    ACCEPTED[name](client)


def test_the_server_has_a_version_that_rabbitmq_clients_accept(wire):
    wire.login()
    properties = wire.start.server_properties
    assert (properties["product"], properties["version"]) == ("Quorate", "4.2.0")
    assert properties["quorate_version"] in output(quorate("--version"))


def test_frames_after_a_close_do_not_reset_the_socket(wire):
    wire.open().send(method(Connection.Close(200, "", 0, 0), 0) + publish("late", bytes(16 << 20)))
    wire.expect(Connection.CloseOk)


def test_nul_in_a_header_name_is_refused(wire):
    wire.open().send(method(Basic.Publish()) + header(0, headers={"outer": [{"a\0": 1}]}))
    assert "NUL in a header name" in wire.expect(Connection.Close).reply_text


def test_a_stored_routing_key_with_nul_is_still_delivered(client):
    client.channel.queue_bind(dead := client.queue(), exchange := client.exchange("fanout"))
    source = client.queue(message_ttl=1, dead_letter_exchange=exchange, dead_letter_routing_key="a\0")
    client.publish(source, "a")
    assert client.next(dead).method.routing_key == "a\ufffd"
