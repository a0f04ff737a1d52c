import enum
import zlib
from dataclasses import dataclass
from datetime import datetime, timezone

import pydantic
import pytest
from support import take

from quorate import errors


class Size(enum.Enum):
    LARGE = "large"


class Customer(pydantic.BaseModel, strict=True):
    full_name: str = pydantic.Field(alias="fullName")
    since: datetime
    score: float = 0


@dataclass
class Line:
    size: Size
    parts: "list[Line]"


@dataclass
class Order:
    lines: dict[int, Line]
    customer: Customer | None = None


class Zipped:
    content_type = "application/zlib"
    encode, decode = staticmethod(zlib.compress), staticmethod(zlib.decompress)


ANNA = Customer(fullName="Anna", since=datetime(2020, 1, 1, tzinfo=timezone.utc))


@pytest.mark.parametrize(
    ("kind", "value", "content_type"),
    [
        (bytes, b"\xff\0", ""),
        (bytes, b"", ""),
        (str, "grüße", "text/plain; charset=utf-8"),
        (dict, {"a": [2**64 - 1, None, 0.5]}, "application/json"),
        (Order, Order({1: Line(Size.LARGE, [Line(Size.LARGE, [])])}, ANNA), "application/json"),
        (Customer, ANNA, "application/json"),
        (Zipped(), b"a" * 100, "application/zlib"),
    ],
)
def test_a_value_arrives_as_its_type(client, queue, kind, value, content_type):
    typed = client.queue(queue.name, kind)
    typed.publish(value)
    delivery = next(typed.consumer())
    assert (delivery.value, delivery.content_type) == (value, content_type)


def test_a_bad_value_is_not_sent(client, queue):
    nan = float("nan")
    bad = [(bytes, "a"), (bytes, 3), (str, b"a"), (str, "\ud800"), (float, nan), (list, ["\ud800"])]
    bad += [(Order, Order("a")), (list, [object()]), (Customer, ANNA.model_copy(update={"score": nan}))]
    for kind, value in bad:
        with pytest.raises(errors.EncodeError):
            client.queue(queue.name, kind).publish(value)
    with pytest.raises(errors.EncodeError, match="queue of bytes"):
        queue.publish(b"a")
    assert queue.stats().length == 0


def test_an_unsupported_type_fails_at_once(client):
    for kind in (Zipped, list[Zipped], "json", 3):
        with pytest.raises(errors.ConfigError, match="unsupported type"):
            client.queue("q", kind)


def test_an_undecodable_message_can_be_settled_and_iteration_goes_on(client, queue):
    client.queue("q", str).publish("1")
    queue.publish("one")
    client.queue("q", bytes).publish(b"3")
    consumer = client.queue("q", int).consumer()
    for problem, body in [("content type", b"1"), ("Expected `int`", b'"one"')]:
        delivery = next(consumer)
        with pytest.raises(errors.DecodeError, match=problem):
            _ = delivery.value
        assert delivery.body == body
        delivery.park()
    assert (next(consumer).value, queue.stats().parked) == (3, 2)


def test_json_of_any_label_is_read_and_a_json_string_is_text(client, queue):
    class Event:
        content_type = "application/cloudevents+JSON; charset=utf-8"
        encode = decode = bytes

    client.queue("q", Event()).publish(b'"a"')
    queue.publish("b")
    for reader in (queue, client.queue("q", str)):
        with reader.consumer() as consumer:
            assert [delivery.value for delivery in take(consumer, 2)] == ["a", "b"]


def test_the_content_type_of_curl_is_unspecified(client, queue):
    class Form:
        content_type = "application/x-www-form-urlencoded"
        encode = decode = bytes

    client.queue("q", Form()).publish(b"[7]")
    for kind, value in [(list[int], [7]), (str, "[7]"), (bytes, b"[7]")]:
        with client.queue("q", kind).consumer() as consumer:
            assert next(consumer).value == value
