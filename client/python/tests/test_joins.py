"""Fan-in, events and schedules."""

from datetime import date, timedelta

import pytest
from support import PATIENCE, until

from quorate import aio, errors


def test_a_fan_in_fires_once(client, queue):
    (albums := client.queue("albums", str)).create()
    queue.publish_many([*range(19), 3])
    with queue.worker()(
        lambda job: job.transaction().fan_in("album", job.value, 20, albums, "done", key="a")
    ):
        until(lambda: queue.stats().acknowledged == 20)
        assert albums.stats().length == 0
        queue.publish_many([19, 19])
        until(lambda: queue.stats().acknowledged == 22)
    assert [(it.value, it.key) for it in albums.read()] == [("done", b"a")]


def test_a_waiter_gets_its_event_or_its_timeout(client, queue):
    client.transaction().signal("early").commit()
    for name, timeout in (("early", 3600), ("paid", 3600), ("never", 0.01)):
        client.transaction().wait_for_event(name, timeout, queue, name).commit()
    for day in (2, 3):
        client.transaction().signal("paid", date(2020, 1, day)).commit()
    with queue.consumer() as consumer:
        found = {(it := consumer.receive(PATIENCE)).value: it for _ in range(3)}
        client.transaction().signal("never", 1).commit()
        assert queue.stats().length == 3
    assert {name: (it.timed_out, it.event) for name, it in found.items()} == {
        "early": (False, None),
        "paid": (False, "2020-01-02"),
        "never": (True, None),
    }
    assert found["paid"].event_as(date) == date(2020, 1, 2)


@pytest.mark.parametrize(
    ("step", "problem"),
    [
        (lambda steps, queue: steps.fan_in("f", 2, 2, queue, 1), "index"),
        (lambda steps, queue: steps.fan_in("f", 0, 0, queue, 1), "of must"),
        (lambda steps, queue: steps.fan_in("f", 0, 1, "q", 1), "expected a queue"),
        (
            lambda steps, queue: steps.fan_in("f", 0, 2, queue, 1).fan_in("f", 1, 3, queue, 1),
            "another number",
        ),
        (lambda steps, queue: steps.wait_for_event("e", None, queue, 1), "timeout"),
        (lambda steps, queue: steps.wait_for_event("e", 1, queue, 1, delay=1), "delay"),
        (lambda steps, queue: steps.wait_for_event("e", 1, queue, 1, id="mine"), "an id of its own"),
        (lambda steps, queue: steps.signal("e", "x" * 4095), "4096"),
    ],
)
def test_a_bad_step_is_refused(client, queue, step, problem):
    with pytest.raises((errors.ConfigError, errors.EncodeError), match=problem):
        step(client.transaction(), queue).commit()


def test_a_schedule_publishes_until_it_is_deleted(client, queue):
    schedules = client.schedules
    put = schedules.put("tick", "* * * * * *", queue, [1], key="k", headers={"a": "b"})
    assert (put.queue, put.body, put.key, put.headers, put.last_at) == ("q", b"[1]", b"k", {"a": b"b"}, None)
    schedules.put("lost", "0 2 1 1 *", client.queue("gone"), 1, time_zone="Asia/Kolkata", skip_missed=True)
    delivery = queue.consumer().receive(PATIENCE)
    assert (delivery.value, delivery.headers["quorate-schedule"]) == ([1], b"tick")
    lost, tick = schedules.list()
    assert (tick.problem, tick.next_at - tick.last_at >= timedelta(seconds=1)) == (None, True)
    assert (lost.skip_missed, lost.next_at.strftime("%d %H:%M"), "gone" in lost.problem) == (
        True,
        "31 20:30",
        True,
    )
    schedules.delete("tick")
    with pytest.raises(errors.InvalidError, match="cron"):
        schedules.put("bad", "often", queue, 1)
    assert [it.name for it in schedules.list()] == ["lost"]


async def test_schedules_with_asyncio(settings, queue):
    async with aio.Client(**settings) as client:
        put = await client.schedules.put("s", "0 0 1 1 *", client.queue("q"), 1)
        assert await client.schedules.list() == [put]
        await client.schedules.delete("s")
        assert await client.schedules.list() == []


def test_a_commit_reports_what_its_steps_did(client, queue):
    steps = (
        client.transaction().wait_for_event("paid", 3600, queue, 1).wait_for_event("never", 0.01, queue, 2)
    )
    assert steps.commit().outcomes == ("kept", "kept")
    with queue.consumer() as consumer:
        assert consumer.receive(PATIENCE).timed_out
    steps = client.transaction().signal("paid").signal("paid").signal("never").signal("early")
    assert steps.commit().outcomes == ("delivered", "duplicate", "late", "kept")


def test_only_the_message_of_a_timeout_has_timed_out(client, queue):
    queue.publish("plain")
    steps = client.transaction().fan_in("album", 0, 3, queue, "done")
    steps.fan_in_timeout("album", 3, 0.01, queue, "incomplete").commit()
    with queue.consumer() as consumer:
        plain, expired = (consumer.receive(PATIENCE) for _ in range(2))
    assert (plain.timed_out, plain.event) == (False, None)
    assert (expired.value, expired.timed_out) == ("incomplete", True)
    assert expired.headers["quorate-timeout"] == b"1 of 3 done; missing: 1, 2"
    assert client.transaction().fan_in("album", 1, 3, queue, "done").commit().outcomes == ("late",)
