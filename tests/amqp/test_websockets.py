"""WebSocket and TLS on the ports of MQTT and STOMP."""

import socket
import ssl
from contextlib import closing, contextmanager, suppress

import pytest
from conformance.harness.common import PATIENCE

from harness.broker import running_with_tls
from harness.mqtt_packets import Fields, encode_connect

TEXT, BINARY, CLOSE, PING = 0x81, 0x82, 0x88, 0x89
UPGRADE = (
    "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
)


def frame(kind, data):
    """The mask is zero."""
    return bytes([kind, 0x80 | len(data)]) + bytes(4) + data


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


@pytest.mark.parametrize(
    ("data", "code"), [(frame(TEXT, b"a"), 1003), (b"\x82\xff" + (2**21).to_bytes(8, "big") + bytes(4), 1009)]
)
def test_mqtt_announces_its_limit_and_says_why_it_closes(node, data, code):
    with upgraded(link := connect(node.mqtt_port)) as (_, answers):
        link.sendall(frame(BINARY, encode_connect("")))
        assert Fields(answers.read(answers.read(2)[1])[4:]).properties(5)["size_max"] == 2**20
        link.sendall(data)
        head = answers.read(4)
        assert (head[0], int.from_bytes(head[2:], "big")) == (CLOSE, code)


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
