"""What the steps of fan-ins and events report, and the timeout of a fan-in."""

import time

from harness.common import HOUR_MS, b64, pick
from harness.driver import Driver, fan_in, fan_in_timeout, signal, wait_for_event
from harness.entries import Needs, everywhere
from harness.layout import Layout


def outcome(client: Driver, step: object) -> str:
    [only] = client.commit(step)["outcomes"]
    return only


@everywhere(quota=Needs("commit"))
def test_a_signal_tells_whether_it_came_in_time(layout: Layout, client: Driver) -> None:
    decisions, key = layout.spread(), layout.keys[1]
    early, timely, late = (f"{decisions.name}/{it}" for it in ("early", "timely", "late"))
    client.consumer(decisions)

    def decided() -> tuple[object, ...]:
        return pick(client.settle(client.next()), "value", "event", "timed_out")

    assert [outcome(client, signal(early, it)) for it in (1, 2)] == ["kept", "duplicate"]
    assert outcome(client, wait_for_event(early, HOUR_MS, decisions, "early", key)) == "delivered"
    assert decided() == ("early", 1, False)

    assert outcome(client, wait_for_event(timely, HOUR_MS, decisions, "timely", key)) == "kept"
    assert [outcome(client, signal(timely, it)) for it in (3, 4)] == ["delivered", "duplicate"]
    assert decided() == ("timely", 3, False)

    assert outcome(client, wait_for_event(late, 200, decisions, "late", key)) == "kept"
    assert decided() == ("late", None, True)
    assert outcome(client, signal(late, 5)) == "late"
    assert client.is_idle()
    decisions.has(length=0)


@everywhere(quota=Needs("commit"))
def test_a_handler_reads_the_outcome_of_its_signal(layout: Layout, client: Driver) -> None:
    bank, decisions = layout.queue().fill(1), layout.spread()
    client.commit(wait_for_event(decisions.name, HOUR_MS, decisions, "order", layout.keys[2]))
    client.worker(bank)
    job = client.job()
    assert not job["timed_out"]
    layout.freeze()  # the handler commits by itself
    client.finish(job, "try_commit", steps=[signal(decisions.name, "paid")])
    assert client.take(client.tried)["outcomes"] == ["relayed" if bank.home else "delivered"]
    client.consumer(decisions)
    assert pick(client.next(), "value", "event") == ("order", "paid")


@everywhere(quota=Needs("commit"))
def test_an_incomplete_fan_in_times_out_once(layout: Layout, client: Driver) -> None:
    ready, failed, key = layout.spread(), layout.spread(), layout.keys[1]

    def child(index: int) -> object:
        return fan_in(ready.name, index, 3, ready, key, key)

    assert [outcome(client, child(it)) for it in (0, 2, 2)] == ["kept", "kept", "duplicate"]
    assert outcome(client, fan_in_timeout(ready.name, 3, 200, failed, key)) == "kept"
    client.consumer(failed)
    time.sleep(0.3)
    layout.freeze()  # like a dead letter, the message waits for quota
    delivery = client.settle(client.next())
    assert pick(delivery, "value", "key", "timed_out") == (key, b64(key), True)
    assert delivery["headers"] == {"quorate-timeout": b64("2 of 3 done; missing: 1")}
    assert outcome(client, child(1)) == "late"
    assert client.is_idle()
    ready.has(published=0)


@everywhere(quota=Needs("commit"))
def test_a_complete_fan_in_ends_its_timeout(layout: Layout, client: Driver) -> None:
    parts, ready, failed = layout.spread(), layout.spread(), layout.spread()
    keys, host = layout.keys, layout.keys[1]
    parts.add(*({"json": index, "key": key} for index, key in enumerate(keys)))
    client.commit(fan_in_timeout(ready.name, len(keys), HOUR_MS, failed, host))
    client.worker(parts)
    for _ in keys:
        job = client.job()
        client.finish(job, "commit", steps=[fan_in(ready.name, job["value"], len(keys), ready, host, host)])
    client.consumer(ready)
    assert pick(client.next(), "value", "timed_out") == (host, False)
    failed.has(length=0)


@everywhere(quota=Needs("commit"))
def test_a_deleted_name_waits_again_beside_its_unfinished_message(layout: Layout, client: Driver) -> None:
    decisions = layout.spread(max_length=5)
    name = decisions.name
    for card in ("declined", "good"):
        client.commit(wait_for_event(name, HOUR_MS, decisions, "order", layout.keys[1]))
        assert outcome(client, signal(name, card)) == "delivered"
        client.commit({"op": "delete", "key": f"event/{name}"})
    client.consumer(decisions)
    assert [client.settle(client.next())["event"] for _ in range(2)] == ["declined", "good"]


@everywhere(quota=Needs("commit"))
def test_a_deletion_beside_a_child_frees_only_a_complete_name(layout: Layout, client: Driver) -> None:
    ready, key = layout.spread(), layout.keys[1]
    delete = {"op": "delete", "key": f"fan-in/{ready.name}"}
    for _ in range(2):
        commits = [client.commit(fan_in(ready.name, index, 2, ready, key, key), delete) for index in range(2)]
        assert [it["outcomes"] for it in commits] == [["kept"], ["delivered"]]
    ready.has(published=2)
