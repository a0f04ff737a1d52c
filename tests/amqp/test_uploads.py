"""Messages that are still arriving, on each protocol that shares their memory."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest
from conformance.harness.common import PATIENCE
from pika.frame import Header
from pika.spec import Basic, BasicProperties, Channel, Confirm

from harness.mqtt import Mqtt
from harness.mqtt_packets import PUBACK, Message, publish_head
from harness.stomp import Stomp
from harness.wire import Wire, framed, method, publish

# No queue takes these messages.
TOPIC = "uploads"
LARGE = bytes(15 << 20)


def amqp(node, stack):
    wire = stack.enter_context(closing(Wire(node.port))).open()
    wire.call(Confirm.Select())
    return wire.socket, publish(TOPIC, LARGE), lambda: wire.expect(Basic.Ack)


def mqtt(node, stack):
    client = stack.enter_context(closing(Mqtt(node.mqtt_port)))
    head = publish_head(5, Message(TOPIC, LARGE, 1, id=1))
    return client.socket, head + LARGE, lambda: client.acked(PUBACK, 1) < 0x80


def stomp(node, stack):
    client = stack.enter_context(closing(Stomp(node.stomp_port)))
    head = f"SEND\ndestination:/topic/{TOPIC}\nreceipt:1\ncontent-length:{len(LARGE)}\n\n"
    return client.socket, head.encode() + LARGE + b"\0", lambda: client.read().command == "RECEIPT"


def http(node, stack):
    host, port = node.http.split(":")
    link = stack.enter_context(socket.create_connection((host, int(port)), PATIENCE))
    path = f"/v1/queues/{TOPIC}/messages"
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(LARGE)}\r\n\r\n"
    return link, head.encode() + LARGE, lambda: link.recv(12).endswith(b"404")


def finish(upload, sent):
    link, data, is_answered = upload
    link.sendall(memoryview(data)[sent:])
    return is_answered()


def shut_down(link):
    """Unlike a close, this ends another thread's send."""
    with suppress(OSError):
        link.shutdown(socket.SHUT_RDWR)


@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp, http])
def test_an_announced_size_holds_no_memory(node, protocol):
    with ExitStack() as stack:
        first, *_ = stalled = [protocol(node, stack) for _ in range(16)]
        for link, data, _ in stalled:
            link.sendall(data[:1000])
        assert finish(protocol(node, stack), 0)
        assert finish(first, 1000), "it was not closed to make space"


@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp])
def test_uploads_that_exceed_the_budget_together_all_finish(node, protocol):
    with ExitStack() as stack, ThreadPoolExecutor(8) as threads:
        uploads = [protocol(node, stack) for _ in range(8)]
        for link, data, _ in uploads:
            link.sendall(data[: 1 << 20])
        assert all(threads.map(lambda it: finish(it, 1 << 20), uploads))


@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp])
def test_a_shorter_message_passes_uploads_that_fill_the_budget(node, protocol):
    def send(upload):
        with suppress(OSError):
            upload[0].sendall(upload[1][: 14 << 20])

    with ThreadPoolExecutor(8) as threads, ExitStack() as stack:
        uploads = [protocol(node, stack) for _ in range(8)]
        for link, _, _ in uploads:
            stack.callback(shut_down, link)
        send(first := uploads[0])
        threads.map(send, uploads[1:])
        with closing(Mqtt(node.mqtt_port)) as client:
            for _ in range(20):
                assert client.publish(TOPIC, bytes(100_000)) < 0x80
        assert finish(first, 14 << 20), "it was not closed to make space"


def test_connections_that_interleave_two_large_messages_all_finish(node):
    def interleave(wire):
        wire.call(Channel.Open(), 2)
        for channel in 1, 2:
            wire.call(Confirm.Select(), channel)
        for channel in 1, 2:
            header = Header(channel, 7 << 20, BasicProperties()).marshal()
            wire.send(method(Basic.Publish(routing_key=TOPIC), channel) + header)
        for _ in range(7 << 4):
            wire.send(framed(3, bytes(1 << 16), 1) + framed(3, bytes(1 << 16), 2))
            # Lets every connection begin before the first has finished.
            time.sleep(0.01)
        return [wire.expect(Basic.Ack) for _ in range(2)]

    with ExitStack() as stack, ThreadPoolExecutor(12) as threads:
        wires = [stack.enter_context(closing(Wire(node.port))).open() for _ in range(12)]
        assert all(threads.map(interleave, wires))
