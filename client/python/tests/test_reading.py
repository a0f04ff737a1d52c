"""Parked messages, and a queue as a log."""

import asyncio
from datetime import date, datetime, timezone
from functools import partial

import pytest
from support import until

from quorate import Discarded, Message, Park, Redriven, aio, errors


def park(queue, messages):
    queue.publish_many(messages)
    with queue.batch_worker()(lambda jobs: Park("bad")):
        until(lambda: queue.stats().parked == len(messages))
    return queue.subscription()


def test_parked_messages_are_selected(client, queue):
    messages = [Message(n, key=f"k{n % 2}", subject=f"s.{n % 3}", headers={"n": str(n)}) for n in range(1, 7)]
    sub = park(queue, [*messages, 7])
    for which, values in [
        ({}, [1, 2, 3, 4, 5, 6, 7]),
        ({"position": 2}, [2]),
        ({"from_position": 2, "to_position": 5, "key": "k1"}, [3, 5]),
        ({"subject": "s.0"}, [3, 6]),
        ({"headers": {"n": "4"}}, [4]),
    ]:
        assert [it.value for it in sub.parked(**which)] == values
    first = next(sub.parked())
    assert (first.reason, first.with_key, first.failures[0].attempt) == ("bad", False, 1)
    assert sub.redrive(key="k0") == Redriven(3, False)
    assert sub.discard(subject="s.0") == Discarded(1, False)
    client.transaction().take_parked(queue, 1).publish(queue, "repaired").commit()
    with pytest.raises(errors.PreconditionFailedError) as raised:
        client.transaction().take_parked(queue, 1).commit()
    assert (raised.value.unmet.kind, queue.stats().ready) == ("parked", 4)
    assert sub.redrive(per_second=1).continues


def test_a_bad_selection_takes_nothing(queue):
    sub = park(queue, [1, 2])
    empty = {"position": 0, "from_position": 0, "to_position": 0, "key": "", "subject": "", "headers": {}}
    bad = [{name: value} for name in empty for value in (None, empty[name])]
    bad += [{"key": None, "from_position": 1}, {"position": 1, "from_position": 1}, {"kye": "a"}]
    for which in bad:
        for call in (sub.parked, sub.redrive, sub.discard, partial(sub.discard, all=True)):
            with pytest.raises(errors.ConfigError, match=next(iter(which))):
                call(**which)
    for options in ({}, {"per_second": 5}, {"all": False}, {"all": "no"}):
        with pytest.raises(errors.ConfigError, match="all"):
            sub.discard(**options)
    assert sub.discard(all=True) == Discarded(2, False)


async def test_listings_span_pages(settings, queue):
    values = list(range(1100))
    assert [it.value for it in park(queue, values).parked()] == [it.value for it in queue.read()] == values
    async with aio.Client(**settings) as client:
        sub = client.queue("q").subscription()
        assert [it.value async for it in sub.parked(from_position=1099)] == [1098, 1099]
        assert ((await sub.discard(position=1)).messages, (await sub.redrive(position=2)).messages) == (1, 1)


def test_a_log_is_read_from_any_start(client):
    (log := client.queue("log", date)).create(retain={"age": 3600})
    assert list(log.read()) == []
    log.publish_many(days := [date(2020, 1, day) for day in (1, 2, 3)])
    assert [it.value for it in log.read(datetime(2020, 1, 1, tzinfo=timezone.utc))] == days
    assert [[it.position for it in log.read(start)] for start in (2, 4, "latest")] == [[2, 3], [], []]
    assert log.stats().ready == 3
    with pytest.raises(errors.UnknownQueueError):
        next(client.queue("other").read(follow=True))
    with pytest.raises(errors.ConfigError, match="newest"):
        next(log.read("newest"))


def test_a_reader_learns_what_is_gone(queue, caplog):
    queue.publish_many(range(2))
    queue.purge()
    queue.publish(2)
    assert [(it.value, it.missing) for it in queue.read()] == [(2, [])]
    assert [(it.value, it.missing) for it in queue.read(1)] == [(2, [range(1, 3)])]
    assert caplog.messages == ["reading q: 2 of the positions 1 to 2 are no longer stored"]


async def test_a_follower_survives_a_cancellation(settings, queue):
    queue.publish("old")
    async with aio.Client(**settings) as client:
        follower = client.queue("q").read("latest", follow=True)
        while not follower._wait_ms:  # until it has its position
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(follower), 0.05)
        queue.publish("new")
        assert (await anext(follower)).value == "new"
        waiting = asyncio.ensure_future(anext(follower))
        await client.queue("q").publish("newer")
        assert (await waiting).value == "newer"
