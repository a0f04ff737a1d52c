"""Values cross between Python and curl unchanged."""

import json
import subprocess
from decimal import Decimal

import pytest
from pydantic import BaseModel
from support import PATIENCE

from quorate import _codec, errors

VALUES = [2**53 + 1, -(10**40), 0.1, 5e-324, 1.7976931348623157e308, 'Müller 😀 "\\\0\n', "", None, True, {}]


@pytest.fixture
def curl(quorate_cluster, quorate_namespace):
    def call(path, *arguments):
        joint = "&" if "?" in path else "?"
        url = f"{quorate_cluster.http_url}/v1/{path}{joint}namespace={quorate_namespace}"
        command = ["curl", "-sS", "--fail-with-body", "--noproxy", "*", url, *arguments]
        return json.loads(subprocess.check_output(command, timeout=PATIENCE) or "null")

    return call


def same(one, other):
    return repr(one) == repr(other)  # `==` would take 1 for True


def test_python_reads_what_curl_wrote(client, tracked, curl):
    path, text = "queues/tracked/messages", json.dumps(VALUES)
    curl(path, "-d", text, "-H", "Quorate-Key: Müller")
    curl(path, "-d", json.dumps(VALUES, ensure_ascii=False), "-H", "Content-Type: application/json")
    curl(
        path,
        "-d",
        f'{{"messages":[{{"json":{text}}}]}}',
        "-H",
        "Content-Type: application/vnd.quorate.batch+json",
    )
    curl("transact", "-d", f'{{"publish":[{{"queue":"tracked","message":{{"json":{text}}}}}]}}')
    curl("kv/k", "-X", "PUT", "-d", text)
    messages = list(tracked.read())
    assert same([*(it.value for it in messages), client.kv.get("k").json()], [VALUES] * 5)
    assert messages[0].key == "Müller".encode()


def test_curl_reads_what_python_wrote(client, tracked, curl):
    tracked.publish(VALUES, key="Müller", id="a")
    client.kv.put("k", VALUES)
    (message,) = curl("queues/tracked/messages?from=earliest")["messages"]
    with tracked.worker()(lambda job: job.progress(job.value) or job.value):
        tracked.wait("a")
    status = curl("queues/tracked/ids/a")
    bodies = [json.loads(message["body"]), json.loads(curl("kv/k")["value"])]
    assert same([*bodies, status["progress"], status["result"]], [VALUES] * 4)
    assert message["key"] == "Müller"


class Price(BaseModel):
    amount: Decimal


@pytest.mark.parametrize(
    ("kind", "body"),
    [
        (list, b"[12345678901234567890.12]"),
        (dict, b'{"a":[1E-400]}'),
        (float, b"9007199254740993"),
        (Price, b'{"amount":0.12345678901234567890123}'),
    ],
)
def test_a_number_is_not_rounded_silently(kind, body):
    try:
        value = _codec.decode(_codec.json_codec(kind), body, "it")
    except errors.DecodeError:
        return
    assert value == Price(amount="0.12345678901234567890123")  # a later pydantic may keep the digits


@pytest.mark.parametrize(
    ("kind", "body", "value"),
    [
        (list, b"[0.10000000000000001,0.10000000000000000000,1e300]", [0.1, 0.1, 1e300]),
        (list, b"[9007199254740993,9007199254740992.0]", [2**53 + 1, 2.0**53]),
        (Decimal, b"12345678901234567890.12", Decimal("12345678901234567890.12")),
    ],
)
def test_a_long_number_that_fits_is_read(kind, body, value):
    assert same(_codec.decode(_codec.json_codec(kind), body, "it"), value)
