"""Fan-in and events, for several orders whose keys are in different partitions."""

from collections.abc import Callable

import pytest
from harness.common import HOUR_MS, b64, pick
from harness.driver import Driver, fan_in, signal, wait_for_event
from harness.entries import Needs, everywhere
from harness.layout import Layout
from harness.queue import Queue

Start = Callable[..., Driver]


def orders(layout: Layout, partitions: int | None = None) -> Queue:
    """A message for each order. Its value and its key are the order's name."""
    return layout.spread(partitions, max_attempts=1).add(*({"json": it, "key": it} for it in layout.keys))


def work(client: Driver, queue: Queue, step: Callable[[str], object], local: bool = True) -> None:
    """Ends the handler of each message with a step."""
    count = queue.stats()["length"]
    client.worker(queue)
    for _ in range(count):
        job = client.job()
        client.finish(job, "commit", steps=[step(job["value"])], local=local)
    queue.reaches(leased=0, ready=0)
    queue.has(acknowledged=count, parked=0)


def received(client: Driver, queue: Queue, count: int) -> dict[str, object]:
    """The event with which each order goes on. It does so once."""
    client.consumer(queue)
    deliveries = [client.settle(client.next()) for _ in range(count)]
    assert all(it["key"] == b64(it["value"]) for it in deliveries)
    assert client.is_idle()
    queue.has(length=0, acknowledged=count)
    return dict(pick(it, "value", "event") for it in deliveries)


@pytest.mark.outage
@everywhere(quota=Needs("finish"))
def test_a_fan_in_joins_children_on_different_queues(layout: Layout, start: Start, language: str) -> None:
    stock, fraud, ready = orders(layout), orders(layout, partitions=0), layout.spread()
    client = start(language)
    work(client, stock, lambda order: fan_in(f"{ready.name}/{order}", 0, 2, ready, order, order))
    ready.has(published=0)
    work(start(language), fraud, lambda order: fan_in(f"{ready.name}/{order}", 1, 2, ready, order, order))
    assert received(client, ready, len(layout.keys)) == dict.fromkeys(layout.keys)


@pytest.mark.parametrize("local", [False, pytest.param(True, marks=pytest.mark.full)])
@everywhere(quota=Needs("finish"))
def test_a_fan_in_joins_children_with_different_keys(layout: Layout, client: Driver, local: bool) -> None:
    guests, ready, host = orders(layout), layout.spread(), layout.keys[1]
    name, count = "/".join([ready.name, *layout.keys]), len(layout.keys)
    work(
        client, guests, lambda guest: fan_in(name, layout.keys.index(guest), count, ready, host, host), local
    )
    assert received(client, ready, 1) == {host: None}


class Payments:
    """Orders that wait for their payments."""

    def __init__(self, layout: Layout) -> None:
        self.keys = layout.keys
        self.charges, self.bank, self.decisions = orders(layout), orders(layout), layout.spread()
        self.paid = {order: {"paid": order} for order in self.keys}

    def name(self, order: str) -> str:
        return f"{self.decisions.name}/{order}"

    def wait(self, client: Driver, timeout_ms: int = HOUR_MS, local: bool = True) -> None:
        def step(order: str) -> object:
            return wait_for_event(self.name(order), timeout_ms, self.decisions, order, order)

        work(client, self.charges, step, local)

    def signal(self, client: Driver, sender: str, local: bool = True) -> None:
        if sender == "handler":
            work(client, self.bank, lambda order: signal(self.name(order), self.paid[order]), local)
        else:
            for order in self.keys:
                client.commit(signal(self.name(order), self.paid[order]))

    def decided(self, client: Driver) -> dict[str, object]:
        return received(client, self.decisions, len(self.keys))


@pytest.mark.parametrize("sender", ["client", pytest.param("handler", marks=pytest.mark.full)])
@everywhere(quota=Needs("finish"))
def test_a_signal_wakes_its_waiter(layout: Layout, client: Driver, start: Start, sender: str) -> None:
    payments = Payments(layout)
    payments.wait(client)
    payments.decisions.has(ready=0)
    payments.signal(start(client.name), sender)
    assert payments.decided(client) == payments.paid


@pytest.mark.parametrize(
    "sender",
    [
        pytest.param("client", marks=pytest.mark.layouts(quota=Needs("commit", "finish"))),
        pytest.param("handler", marks=pytest.mark.full),
    ],
)
@everywhere(quota=Needs("finish"))
def test_an_early_signal_is_kept_for_its_waiter(
    layout: Layout, client: Driver, start: Start, sender: str
) -> None:
    payments = Payments(layout)
    payments.signal(start(client.name), sender)
    payments.wait(client)
    assert payments.decided(client) == payments.paid


@everywhere(quota=Needs("finish"))
def test_events_need_no_local_client(layout: Layout, client: Driver, start: Start) -> None:
    payments = Payments(layout)
    payments.wait(client, local=False)
    payments.signal(start(client.name), "handler", local=False)
    assert payments.decided(client) == payments.paid


@everywhere(quota=Needs("finish"))
def test_a_wait_times_out_once(layout: Layout, client: Driver) -> None:
    payments = Payments(layout)
    payments.wait(client, timeout_ms=200)
    assert payments.decided(client) == dict.fromkeys(layout.keys)
    payments.signal(client, "client")
    assert client.is_idle()
    payments.decisions.has(length=0)
