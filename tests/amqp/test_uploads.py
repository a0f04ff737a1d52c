"""Messages that are still arriving, on each protocol that shares their memory."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from conformance.harness.common import PATIENCE
from pika.spec import Basic, Confirm

from harness.mqtt import Mqtt
from harness.mqtt_packets import PUBACK, Message, publish_head
from harness.stomp import Stomp
from harness.wire import Wire, publish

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
            link.sendall(data[: 5 << 20])
        assert all(threads.map(lambda it: finish(it, 5 << 20), uploads))
