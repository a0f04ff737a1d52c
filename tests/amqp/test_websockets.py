"""WebSocket and TLS on the ports of MQTT and STOMP."""

import socket
import ssl
from contextlib import closing, contextmanager, suppress
from itertools import cycle
from random import Random

from conformance.harness.common import PATIENCE

from harness.broker import running_with_tls
from harness.mqtt_packets import CONNACK, Message, encode_connect, publish_head

FINAL, TEXT, BINARY, CLOSE, PING = 0x80, 0x81, 0x82, 0x88, 0x89
UPGRADE = (
    "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
)


def frame(kind, data):
    mask = b"mask"
    length = bytes([0x80 | len(data)]) if len(data) < 126 else b"\xff" + len(data).to_bytes(8, "big")
    return bytes([kind]) + length + mask + bytes(byte ^ key for byte, key in zip(data, cycle(mask)))


@contextmanager
def upgraded(link, headers=""):
    link.sendall(f"{UPGRADE}{headers}\r\n".encode())
    with closing(link), link.makefile("rb") as answers:
        status = int(answers.readline().split()[1])
        list(iter(answers.readline, b"\r\n"))
        yield status, answers


def connect(port):
    return socket.create_connection(("127.0.0.1", port), PATIENCE)


def test_a_browser_is_not_offered_http_2():
    with running_with_tls() as (node, ca):
        context = ssl.create_default_context(cafile=ca)
        context.set_alpn_protocols(["http/1.1"])
        for port in node.mqtt_port, node.stomp_port:
            with upgraded(context.wrap_socket(connect(port), server_hostname="127.0.0.1")) as (status, _):
                assert status == 101


def test_a_foreign_origin_is_refused(node):
    with upgraded(connect(node.mqtt_port), "Origin: https://other.example\r\n") as (status, _):
        assert status == 403


def test_mqtt_says_why_it_refuses_text(node):
    with upgraded(link := connect(node.mqtt_port)) as (_, answers):
        link.sendall(frame(TEXT, b"a"))
        head = answers.read(4)
        assert (head[0], int.from_bytes(head[2:], "big")) == (CLOSE, 1003)


def test_the_start_of_a_frame_is_passed_on_before_its_end_arrives(node):
    message = Message("nobody", bytes(100_000), 1, id=1)
    with upgraded(link := connect(node.mqtt_port)) as (_, answers):
        link.sendall(frame(BINARY, encode_connect("") + publish_head(5, message) + message.payload)[:10_000])
        assert answers.read(answers.read(2)[1])[0] >> 4 == CONNACK


def test_a_large_message_arrives_whole_in_fragments_with_a_ping_between_them(node, mqtt):
    reader = mqtt()
    reader.subscribe("fragments")
    message = Message("fragments", Random(1).randbytes(2 << 20), 0)
    data = encode_connect("") + publish_head(5, message) + message.payload
    with upgraded(link := connect(node.mqtt_port)):
        link.sendall(frame(BINARY - FINAL, data[:5001]) + frame(PING, b"p") + frame(0, b""))
        link.sendall(frame(FINAL, data[5001:]))
        assert reader.peek().payload == message.payload


def test_a_continuation_without_a_beginning_closes_the_connection(node):
    with upgraded(link := connect(node.mqtt_port)) as (_, answers):
        link.sendall(frame(FINAL, encode_connect("")))
        assert answers.read(1) in (b"", bytes([CLOSE]))


def test_unread_pongs_are_not_kept(node):
    pings = 400_000
    with upgraded(link := connect(node.mqtt_port)) as (_, answers):
        link.sendall(frame(BINARY, encode_connect("")))
        link.sendall(frame(PING, b"x" * 125) * pings)
        link.sendall(frame(BINARY, b"\xe0\0"))
        size = 0
        with suppress(ConnectionError):
            while part := answers.read1():
                size += len(part)
        assert size < 125 * pings / 2
