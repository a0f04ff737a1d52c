"""Messages that are still arriving, on each protocol that shares their memory."""

import random
import re
import select
import shutil
import socket
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from urllib.request import urlopen

import pytest
from conformance.harness.common import PATIENCE, until
from pika.frame import Header
from pika.spec import Basic, BasicProperties, Channel, Confirm, Connection, Queue

from harness.broker import running
from harness.client import unique
from harness.mqtt import Mqtt
from harness.mqtt_packets import PUBACK, Message, publish_head
from harness.stomp import Stomp
from harness.wire import Wire, framed, method, publish

# No queue takes these messages.
TOPIC = "uploads"
LARGE = bytes(15 << 20)
# This many large messages exceed the memory for uploads.
MANY = 10


def amqp(node, stack, topic=TOPIC, body=LARGE):
    wire = stack.enter_context(closing(Wire(node.port))).open()
    wire.call(Confirm.Select())
    return wire.socket, publish(topic, body), lambda: wire.expect(Basic.Ack)


def mqtt(node, stack, topic=TOPIC, body=LARGE):
    client = stack.enter_context(closing(Mqtt(node.mqtt_port)))
    head = publish_head(5, Message(topic, body, 1, id=1))
    return client.socket, head + body, lambda: client.acked(PUBACK, 1) < 0x80


def stomp(node, stack, topic=TOPIC, body=LARGE, is_sized=True):
    client = stack.enter_context(closing(Stomp(node.stomp_port)))
    size = f"content-length:{len(body)}\n" if is_sized else ""
    head = f"SEND\ndestination:/topic/{topic}\nreceipt:1\n{size}\n"
    return client.socket, head.encode() + body + b"\0", lambda: client.read().command == "RECEIPT"


def unsized_stomp(node, stack, topic, body):
    return stomp(node, stack, topic, body, is_sized=False)


def http(node, stack, topic=TOPIC, body=LARGE):
    host, port = node.http.split(":")
    link = stack.enter_context(socket.create_connection((host, int(port)), PATIENCE))
    path = f"/v1/queues/{topic}/messages"
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    expected = b"404" if topic == TOPIC else b"201"
    return link, head.encode() + body, lambda: link.recv(12).endswith(expected)


def spooled_bytes(node):
    with urlopen(f"http://{node.http}/metrics", timeout=PATIENCE) as page:
        return float(re.search(r"^quorate_upload_spool_bytes (.+)", page.read().decode(), re.MULTILINE)[1])


def stall(uploads, sent):
    for link, data, _ in uploads:
        link.sendall(memoryview(data)[:sent])
    return uploads


def finish(upload, sent):
    link, data, is_answered = upload
    link.sendall(memoryview(data)[sent:])
    return is_answered()


@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp, http])
@pytest.mark.parametrize("sent", [200_000, 3 << 20])
def test_stalled_uploads_neither_block_another_nor_are_closed_for_it(node, protocol, sent):
    with ExitStack() as stack:
        stalled = stall([protocol(node, stack) for _ in range(MANY)], sent)
        until("the memory to be used up", lambda: spooled_bytes(node))
        assert finish(protocol(node, stack), 0)
        assert finish(stalled[-1], sent)
        assert finish(stalled[0], sent)


@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp, unsized_stomp, http])
def test_a_spooled_message_arrives_intact(node, client, protocol):
    body = random.Random(1).randbytes(2_000_001).hex()
    client.channel.queue_bind(queue := client.queue(unique().replace(".", "-")), "amq.topic", queue)
    with ExitStack() as stack:
        # They reserve all the memory that their namespace may hold.
        stall([mqtt(node, stack) for _ in range(MANY)], 5000)
        until("the memory to be used up", lambda: spooled_bytes(node))
        stall([mqtt(node, stack, body=bytes(1_100_000)) for _ in range(15)], 5000)
        uploads = stall([protocol(node, stack, queue, body.encode())], -1000)
        until("the spool to grow", lambda: spooled_bytes(node) > len(body) / 2)
        assert finish(uploads[0], -1000)
    assert client.next(queue).body == body
    until("the spool to be empty", lambda: not spooled_bytes(node))


@pytest.mark.full
@pytest.mark.parametrize("protocol", [amqp, mqtt, stomp, http])
def test_stalled_uploads_are_ended_once_they_hold_half_of_the_spool(protocol):
    with running(1) as cluster, ExitStack() as stack:
        [node] = cluster.nodes
        stalled = []
        for _ in range(90):
            stalled += stall([protocol(node, stack)], 14 << 20)
        # HTTP's own deadline for these bytes is over a minute.
        ended, _, _ = select.select([link for link, _, _ in stalled], [], [], 30)
        assert ended[0].recv(1 << 16), "the client is told why"
        assert finish(protocol(node, stack), 0)


def test_connections_that_interleave_large_messages_all_finish(node):
    channels = range(1, 5)

    def interleave(wire):
        for channel in channels[1:]:
            wire.call(Channel.Open(), channel)
        for channel in channels:
            wire.call(Confirm.Select(), channel)
        for channel in channels:
            header = Header(channel, 7 << 20, BasicProperties()).marshal()
            wire.send(method(Basic.Publish(routing_key=TOPIC), channel) + header)
        for _ in range(7 << 4):
            wire.send(b"".join(framed(3, bytes(1 << 16), channel) for channel in channels))
            # Lets every connection begin before the first has finished.
            time.sleep(0.01)
        return [wire.expect(Basic.Ack) for _ in channels]

    with ExitStack() as stack, ThreadPoolExecutor(12) as threads:
        wires = [stack.enter_context(closing(Wire(node.port))).open() for _ in range(12)]
        assert all(threads.map(interleave, wires))


@pytest.mark.full
def test_requests_on_another_channel_do_not_keep_stalled_messages_alive():
    def flood(wire):
        request = method(Queue.Delete(queue="missing", nowait=True))
        with suppress(OSError):
            while True:
                wire.send(request * 1000)

    def read_close(wire):
        # The deletions that have waited too long are refused first.
        assert wire.expect(Channel.Close).reply_code == 406
        return wire.expect(Connection.Close)

    # This reserve leaves no disk space for the spool.
    disk = shutil.disk_usage(tempfile.gettempdir())
    reserve_mib = (disk.free + disk.total) // 2 >> 20
    with running(1, "--disk-reserve", f"{reserve_mib}MiB") as cluster, ExitStack() as stack:
        [node] = cluster.nodes
        wire = stack.enter_context(closing(Wire(node.port))).open()
        wire.call(Channel.Open(), 2)
        header = Header(2, len(LARGE), BasicProperties()).marshal()
        wire.send(method(Basic.Publish(routing_key=TOPIC), 2) + header + framed(3, bytes(5000), 2))
        threading.Thread(target=flood, args=[wire], daemon=True).start()
        closed = stack.enter_context(ThreadPoolExecutor(1)).submit(read_close, wire)

        def is_ended():
            # Each of these is ended too, but the next keeps the memory scarce.
            stall([amqp(node, stack)], 200_000)
            return closed.done()

        until("the end of the connection", is_ended)
        assert closed.result().reply_code == 506
