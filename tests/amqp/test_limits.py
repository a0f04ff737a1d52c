"""Limits and malformed frames."""

import struct
from contextlib import closing, suppress
from functools import reduce

import pytest
from conformance.harness.common import until
from pika.exceptions import AMQPConnectionError
from pika.spec import Basic, Channel, Connection, Queue, Tx

from harness.broker import running
from harness.client import Client, refused
from harness.wire import FRAME_MAX, PROTOCOL, Wire, framed, header, method, publish

PUBLISH = method(Basic.Publish())
# pika does not encode such a table. It replaces the empty one at the end of a payload.
DEEP = reduce(lambda inner, _: struct.pack(">I", len(inner) + 3) + b"\x01aF" + inner, range(100), bytes(4))
# Where a size is excessive, only its announcement is sent: the refusal must not wait for the data.
CASES = {
    "large frame": (501, struct.pack(">BHI", 3, 1, FRAME_MAX + 1)),
    "large message": (406, PUBLISH + header(2**40)),
    "deep arguments": (502, framed(1, method(Queue.Declare())[7:-5] + DEEP)),
    "deep headers": (502, PUBLISH + framed(2, header(0, headers={})[7:-5] + DEEP)),
    "channel above the maximum": (530, method(Channel.Open(), 9)),
    "channel opened twice": (504, method(Channel.Open())),
    "channel not open": (504, method(Basic.Qos(), 2)),
    "wrong frame end": (501, method(Basic.Qos())[:-1] + b"\0"),
    "unknown frame type": (501, framed(9, b"")),
    "truncated method": (502, framed(1, b"\0\x32\0\x0a\0")),
    "body without a method": (505, framed(3, b"a")),
    "method inside a message": (505, PUBLISH + PUBLISH),
    "body above its size": (505, PUBLISH + header(1) + framed(3, b"ab")),
    "immediate": (540, publish("", b"a", immediate=True)),
}


@pytest.mark.parametrize("name", CASES)
def test_bad_frames_are_refused(wire, name):
    code, frames = CASES[name]
    wire.open(channel_max=8).send(frames)
    assert wire.expect(Connection.Close if code >= 500 else Channel.Close).reply_code == code


def test_another_protocol_is_answered_with_ours(wire):
    wire.send(b"AMQP\0\x01\0\0")
    assert wire.input.read() == PROTOCOL


@pytest.mark.parametrize("tuning", [(2048, FRAME_MAX), (1, FRAME_MAX + 1), (1, 8)])
def test_a_client_cannot_negotiate_beyond_the_limits(wire, tuning):
    wire.login()
    offer = wire.expect(Connection.Tune)
    assert (offer.channel_max, offer.frame_max) == (2047, FRAME_MAX)
    wire.send(method(Connection.TuneOk(*tuning), 0))
    assert wire.expect(Connection.Close).reply_code == 530


@pytest.mark.parametrize(("count", "size"), [(4097, 1), (34, 500_000)])
def test_a_large_transaction_is_refused_before_its_commit(client, wire, count, size):
    queue = client.queue()
    wire.open().call(Tx.Select())
    wire.send(publish(queue, bytes(size)) * count)
    close = wire.expect(Channel.Close)
    assert (close.reply_code, client.ready(queue)) == (406, 0)
    assert "transaction" in close.reply_text


def test_a_connection_above_the_limit_is_refused_until_another_ends():
    def attempt():
        with suppress(AMQPConnectionError):
            return Client(port)

    with running(1, "--amqp-connections-max", "1") as cluster:
        port = cluster.nodes[0].port
        with closing(Wire(port).open()) as first:
            assert not attempt()
            first.call(Basic.Qos())
        until("a free connection", attempt).close()


def test_partly_sent_messages_share_one_limit(wire):
    wire.open().call(Channel.Open(), 2)
    wire.call(Channel.Open(), 3)
    for channel in (1, 2, 3):
        wire.send(method(Basic.Publish(), channel) + framed(2, header(12 << 20)[7:-1], channel))
    assert wire.expect(Connection.Close).reply_code == 506


@pytest.mark.full
def test_open_transactions_share_one_limit(connect):
    def fill_a_channel():
        client.reopen()
        client.channel.basic_publish("", "nowhere", bytes(12 << 20))
        client.channel.basic_qos()

    client = connect(tx=True)
    fill_a_channel()
    fill_a_channel()
    with refused(406, "open transactions"):
        fill_a_channel()


@pytest.mark.full
def test_a_connection_has_a_limit_of_consumers(client):
    queue = client.queue()
    for _ in range(900):
        client.consume(queue)
    with refused(406, "at most 900 consumers"):
        client.consume(queue)
