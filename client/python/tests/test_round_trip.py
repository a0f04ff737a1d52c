"""A value comes back equal, or the write is refused."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, Field, SecretStr, field_validator
from support import PATIENCE

from quorate import Job, Status, _codec, errors

generated = settings(max_examples=40, deadline=None, database=None, derandomize=True)


@dataclass
class Box:
    item: Any


@dataclass
class Line:
    cents: int = 0
    share: float = 0
    at: datetime | None = None


class Row(msgspec.Struct, rename="camel"):
    unit_price: Decimal
    sizes: tuple[int, ...]


class Invoice(BaseModel):
    total: Decimal = Field(alias="Total")
    score: float | None
    notes: dict[int, str]
    extra: Any


class Payment(BaseModel):
    cents: int = Field(0, serialization_alias="amountCents")


class Refund(BaseModel):
    cents: int = Field(validation_alias="amountCents")


class Login(BaseModel):
    token: SecretStr


class Hidden(BaseModel):
    cents: int = Field(0, exclude=True)


class Doubled(BaseModel):
    cents: int
    double = field_validator("cents")(lambda cents: 2 * cents)


class Paid(BaseModel):
    kind: Literal["paid"] = "paid"


class Shipped(BaseModel):
    kind: Literal["shipped"] = "shipped"


class Twin(Paid):
    pass


@dataclass
class Envelope:
    event: Paid | Shipped


words = st.lists(st.sampled_from('a1"\\\0ü😀'), max_size=3).map("".join)
texts = words | st.just("\ud800")
integers = st.integers() | st.sampled_from([2**53 + 1, 2**64, -(10**40)])
decimals = st.decimals(allow_nan=False, allow_infinity=False)
zones = st.none() | st.sampled_from([timezone(timedelta(seconds=it)) for it in (0, 19800, 3601)])
times = st.datetimes(datetime(1900, 1, 1), datetime(2100, 1, 1), timezones=zones)
scalars = st.none() | st.booleans() | integers | st.floats() | texts
plain = st.recursive(scalars, lambda it: st.lists(it) | st.dictionaries(texts, it), max_leaves=5)
anything = plain | decimals | times | st.dictionaries(integers | texts, scalars, max_size=3)
VALUES = {
    Box: st.builds(Box, anything),
    Line: st.builds(Line, integers, st.floats() | integers, times),
    Row: st.builds(Row, decimals, st.tuples(integers, integers)),
    Invoice: st.builds(
        Invoice,
        Total=decimals,
        score=st.floats(),
        notes=st.dictionaries(integers, words, max_size=2),
        extra=anything,
    ),
    Payment: st.builds(Payment, cents=st.integers(0, 2)),
    dict: st.dictionaries(integers | texts, anything, max_size=2),
    dict[int, date]: st.dictionaries(integers, st.dates(), max_size=2),
    tuple[Decimal, str]: st.tuples(decimals, texts),
    Any: plain,
}


@pytest.mark.parametrize("kind", VALUES, ids=str)
def test_generated_values_come_back_equal_or_are_refused(kind):
    codec, accepted = _codec.json_codec(kind), []

    @generated
    @given(VALUES[kind])
    def check(value):
        # A dict says nothing about its parts, so without a type only its writer knows how to read it.
        for writer in [codec] if kind is dict else [codec, _codec.ANY]:
            with suppress(errors.EncodeError):
                accepted.append(body := _codec.encode(writer, value))
                assert codec.decode(body) == value

    check()
    assert accepted


@pytest.fixture
def workflow_paths(client, tracked):
    """Each writes a value, and returns what is read."""
    (steps := client.queue("steps")).create()
    consumer, names, work = steps.consumer(), map(str, itertools.count()), {}

    def handled(write, read):
        def path(kind, value):
            work[name := next(names)] = lambda job: write(job, value)
            tracked.publish(0, id=name)
            status = tracked.wait(name)
            if any("EncodeError" in it.reason for it in status.failures) or not read(status, Any):
                raise errors.EncodeError  # a returned value is refused with a warning
            return read(status, kind)

        return path

    def receive():
        (delivery := consumer.receive(PATIENCE)).ack_nowait()
        return delivery

    def fan_in(kind, value):
        client.transaction().fan_in(next(names), 0, 1, client.queue("steps", kind), value).commit()
        return _codec.json_codec(kind).decode(receive().body)

    def waiter(kind, value):
        client.transaction().wait_for_event(
            name := next(names), 60, client.queue("steps", kind), value
        ).commit()
        client.transaction().signal(name).commit()
        return _codec.json_codec(kind).decode(receive().body)

    def event(kind, value):
        client.transaction().signal(name := next(names), value).commit()
        client.transaction().wait_for_event(name, 60, steps, 0).commit()
        return receive().event_as(kind)

    def schedule(kind, value):
        client.schedules.put("s", "0 0 29 2 *", client.queue("never", kind), value)
        return _codec.json_codec(kind).decode(client.schedules.list()[0].body)

    with tracked.worker()(lambda job: work[job.id](job)):
        yield [
            handled(lambda job, value: value, Status.result_as),
            handled(Job.result, Status.result_as),
            handled(Job.progress, Status.progress_as),
            fan_in,
            waiter,
            event,
            schedule,
        ]


def test_generated_values_pass_through_workflows(workflow_paths):
    accepted = set()

    @settings(generated, max_examples=25)
    @given(st.one_of([VALUES[kind] for kind in (Box, Line, Row, Invoice, Payment)]))
    def check(value):
        for path in workflow_paths:
            with suppress(errors.EncodeError):
                assert path(type(value), value) == value
                accepted.add(path)

    check()
    assert accepted == set(workflow_paths)


@pytest.fixture
def paths(client, workflow_paths):
    """Each writes a value, and returns what is read."""
    client.queue("q").create(routes=["all"])
    client.queue("calls").create()
    consumer, calls = client.queue("q", bytes).consumer(), client.queue("calls", bytes).consumer()
    producer = client.queue("q").producer()

    def read(kind):
        (delivery := consumer.receive(PATIENCE)).ack_nowait()
        return _codec.json_codec(kind).decode(delivery.body)

    def via(write):
        return lambda kind, value: (write(client.queue("q", kind), value), read(kind))[1]

    def put(kind, value):
        client.kv.put("k", value)
        return client.kv.get("k").json(kind)

    def request(queue, value):
        with suppress(errors.TimeoutError):
            queue.request(value, timeout=0.05)

    def reply(kind, value):
        answer = pool.submit(client.queue("calls").request, 0, kind)
        delivery = calls.receive(PATIENCE)
        try:
            client.transaction().reply(delivery, value).commit()
        except errors.EncodeError:
            client.transaction().reply(delivery, None).commit()
            raise
        return answer.result()

    def many(queue, value):
        try:
            queue.publish_many([value])
        except errors.PublishError as error:
            raise error.results[0] from None

    with ThreadPoolExecutor() as pool:
        yield [
            *workflow_paths,
            via(lambda queue, value: queue.publish(value)),
            via(many),
            via(lambda queue, value: producer.send(value)),
            via(lambda queue, value: client.transaction().publish(queue, value).commit()),
            via(lambda queue, value: client.transaction().route(value, subject="all").commit()),
            via(request),
            put,
            reply,
        ]


def test_every_write_path_keeps_a_value_or_refuses_it(paths):
    good = [Line(10**40 + 1, 0.1), Row(Decimal("0.10000000000000000001"), (2**64,))]
    bad = [Payment(cents=1250), Refund(amountCents=5), Login(token="example"), Hidden(cents=1)]
    bad += [Doubled(cents=1), Line(share=2**53 + 1), Box({1: "a"}), Box(Decimal(1)), Box("\ud800")]
    for path in paths:
        for value in good:
            assert path(type(value), value) == value
        for value in bad:
            with pytest.raises(errors.EncodeError):
                path(type(value), value)


class Repeated(tzinfo):
    """A zone in the hour that its clocks repeat."""

    def utcoffset(self, when):
        return timedelta(hours=2 - when.fold)


@pytest.mark.parametrize(
    ("kind", "value", "body"),
    [
        (
            Any,
            {"a": (1, 2), 3: [date(2020, 1, 2), Paid()]},
            b'{"a":[1,2],"3":["2020-01-02",{"kind":"paid"}]}',
        ),
        (list[int], (1, 2), b"[1,2]"),
        (set[UUID], [str(UUID(int=1))], b'["00000000-0000-0000-0000-000000000001"]'),
        (Line, {"cents": 1, "at": "2020-01-02T00:00:00"}, b'{"cents":1,"at":"2020-01-02T00:00:00"}'),
        (Row, {"unitPrice": 0.1, "sizes": []}, b'{"unitPrice":0.1,"sizes":[]}'),
        (Refund, {"amountCents": 5}, b'{"amountCents":5}'),
        (dict, Payment(cents=5), b'{"amountCents":5}'),
        (dict, Box((1,)), b'{"item":[1]}'),
        (dict[int, int], {"1": 2}, b'{"1":2}'),
        (Decimal, Decimal("NaN"), b'"NaN"'),
        (datetime, datetime(2020, 10, 25, 2, tzinfo=Repeated()), b'"2020-10-25T02:00:00+02:00"'),
    ],
)
def test_another_form_of_the_same_value_is_accepted(kind, value, body):
    assert _codec.encode(_codec.json_codec(kind), value) == body


@pytest.mark.parametrize(
    ("kind", "value", "problem"),
    [
        (Any, {1: "a", "1": "b"}, "two keys"),
        (Any, {"a": [Login(token="example")]}, "token"),
        (Line, {"cent": 1}, "would be lost"),
        (set[int], [1, 1], "as set"),
        (Paid, Twin(), "as Paid"),
        (dict, Login(token="example"), "token"),
        (Box, Box(Hidden(cents=1)), "would be lost"),
    ],
)
def test_a_refusal_says_what_would_change(kind, value, problem):
    with pytest.raises(errors.EncodeError, match=problem) as raised:
        _codec.encode(_codec.json_codec(kind), value)
    assert "example" not in str(raised.value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Annotated[Paid | Shipped, Field(discriminator="kind")], Shipped()),
        (list[Paid | Shipped | None], [Shipped(), None, Paid()]),
        (Envelope, Envelope(Shipped())),
    ],
)
def test_a_union_of_models_is_a_type(client, queue, kind, value):
    (events := client.queue("q", kind)).publish(value)
    assert next(events.consumer()).value == value
