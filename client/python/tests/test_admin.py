from datetime import timedelta

import pytest
from support import until

from quorate import Client, aio, errors, options

OF_SCHEMAS = {"schema_id", "schema_prefix"}


def test_a_queue_from_creation_to_deletion(client, quorate_cluster):
    queue = client.queue("q")
    assert [queue.create(max_length=1, lease=5) for _ in range(2)] == [True, False]
    with pytest.raises(errors.QueueExistsError):
        queue.create(max_length=2, lease=5)
    queue.publish(1)
    with pytest.raises(errors.QueueFullError) as raised:
        queue.publish(2)
    assert (raised.value.retryable, raised.value.details["limit"]) == (False, "1")
    assert raised.value.action
    queue.purge()
    assert (queue.stats().length, client.list_queues()) == (0, ["q"])
    with Client(quorate_cluster.endpoints, namespace=quorate_cluster.create_namespace()) as other:
        assert other.list_queues() == []
    queue.delete()
    with pytest.raises(errors.UnknownQueueError):
        queue.consumer()


@pytest.mark.parametrize("subscription", [None, "audit"])
def test_create_refuses_other_limits_and_names_them(client, subscription):
    target, exists = client.queue("q"), errors.QueueExistsError
    if subscription:
        target.create()
        target, exists = target.subscription(subscription), errors.SubscriptionExistsError
    first = {"keep_status": 60, "rate": 5, "rate_period": 2, "burst": 3, "max_concurrency": 4}
    first["limit_per"] = "tenant"
    assert target.create(**first)
    for name, value in first.items():
        with pytest.raises(exists, match=rf"\({name}\)"):
            target.create(**{**first, name: value * 2})
    with pytest.raises(exists, match=r"\(keep_status, rate\)"):
        target.create(**{**first, "keep_status": 1, "rate": 1})
    assert not target.create(**first)
    target.update(rate=6)
    assert not target.create(**{**first, "rate": 6, "rate_period": 1, "burst": 1})  # the defaults


def test_create_can_be_repeated_with_the_default_period_and_burst(client):
    assert [client.queue("q").create(rate=100) for _ in range(2)] == [True, False]


def test_a_subscription_filters_pauses_and_replays(client):
    queue = client.queue("q")
    queue.create(retain={"until_done": True, "age": 3600})
    queue.publish("early", headers={"to": "eu"})
    audit = queue.subscription("audit")
    assert audit.create(start="latest", filter={"headers": {"to": "eu"}})
    audit.pause()
    for to in ("us", "eu"):
        queue.publish(to, headers={"to": to})
    with queue.consumer(subscription="audit") as consumer:
        assert consumer.receive(0.1) is None
        audit.resume()
        assert next(consumer).value == "eu"
    assert audit.seek(1) == 1
    with queue.consumer(subscription="audit") as consumer:
        assert next(consumer).value == "early"
    audit.delete()
    assert queue.list_subscriptions() == ["default"]


def test_an_update_changes_only_what_is_given(client):
    queue, kept = client.queue("q"), {"max_attempts": 3, "max_bytes": 9999}
    queue.create(max_length=1, ttl=60, lease=5, backoff=(1, 2), **kept)
    queue.update(max_length=2, lease=6, ttl=None, backoff=None)
    assert not queue.create(max_length=2, lease=6, **kept)
    (audit := queue.subscription("audit")).create(filter={"headers": {"to": b"\xff"}})
    audit.update(max_attempts=2)
    assert not audit.create(filter={"headers": {"to": b"\xff"}}, max_attempts=2)
    with pytest.raises(errors.ConfigError, match="max_atempts"):
        queue.update(max_atempts=None)
    with pytest.raises(errors.UnknownSubscriptionError):
        queue.subscription("other").update(lease=1)
    with pytest.raises(errors.UnknownQueueError):
        client.queue("other").update()


async def test_an_update_turns_statuses_on(settings, queue):
    async with aio.Client(**settings) as client:
        await client.queue("q").update(keep_status=60)
        await client.queue("q").subscription().update(lease=60)
    queue.publish(1, id="a")
    next(queue.consumer()).ack()
    assert queue.status("a").outcome == "acknowledged"


def test_the_environment_names_the_namespace_only_with_its_endpoint(settings, queue, monkeypatch):
    monkeypatch.setenv("QUORATE_ENDPOINT", settings["endpoints"][0])
    monkeypatch.setenv("QUORATE_NAMESPACE", settings["namespace"])
    for arguments, is_used in [
        ({}, True),
        ({"namespace": "default"}, False),
        ({"endpoints": settings["endpoints"]}, False),
    ]:
        with Client(**arguments) as client:
            assert ("q" in client.list_queues()) == is_used


def test_a_bad_option_is_named(client, settings):
    bad = {"max_atempts": 1, "lease": "5s", "order": "fifo", "backoff": 1, "routes": "a", "retain": 7}
    for name, value in {**bad, "max_length": -1, "auto_ack": "yes", "ttl": float("inf")}.items():
        with pytest.raises(errors.ConfigError, match=name):
            client.queue("q").create(**{name: value})
    with pytest.raises(errors.ConfigError, match="password"):
        Client(**settings, user="anna")
    assert client.list_queues() == []


def test_invalid_limits_create_nothing(client, queue):
    for target in (client.queue("other"), queue.subscription("other")):
        with pytest.raises(errors.ConfigError, match="limit_per"):
            target.create(rate=1, limit_per="tenant", order="total")
    assert (client.list_queues(), queue.list_subscriptions()) == (["q"], ["default"])


def test_settings_are_read_in_the_form_that_sets_them(client, queue):
    minute = timedelta(minutes=1)
    given = {
        "ttl": minute,
        "max_length": 5,
        "backoff": (minute, 2 * minute),
        "rate": 9,
        "rate_period": minute,
    }
    given["filter"] = {"subject": None, "headers": {"a": b"\xff", "b": b"c"}}
    (first := client.queue("first")).create(**given)
    found = first.settings()
    assert found == {**found, **given, "max_bytes": None, "keep_status": None}
    of_runs = {"workflow": True, "keep_runs": minute, "journal_entries": 100, "journal_bytes": 1 << 20}
    assert found.keys() == options.QueueOptions.__annotations__.keys() - of_runs.keys() - OF_SCHEMAS
    (flow := client.queue("flow")).create(**of_runs)
    flow.update(**flow.settings())
    assert of_runs.items() <= flow.settings().items()
    queue.update(**found)
    assert queue.settings() == found
    (audit := queue.subscription("audit")).create(**first.subscription().settings())
    audit.update(max_attempts=2)
    assert audit.settings()["rate_period"] == minute
    audit.update(rate=50)
    assert audit.settings()["rate_period"] == timedelta(seconds=1)
    with pytest.raises(errors.UnknownSubscriptionError):
        queue.subscription("none").settings()


def test_a_message_names_its_queue_and_subscription(queue):
    queue.subscription("audit").create()
    queue.publish(1)
    seen = []
    for where in ({}, {"subscription": "audit"}):
        with queue.consumer(**where) as consumer:
            seen.append(next(consumer))
        with queue.worker(**where)(seen.append):
            until(lambda: len(seen) % 2 == 0)
    assert [(it.queue, it.subscription) for it in seen] == [("q", "default")] * 2 + [("q", "audit")] * 2


def test_compression_is_set_kept_by_other_updates_and_reset(client):
    queue, body = client.queue("q"), "all work and no play " * 500
    queue.create(compression="none")
    with pytest.raises(errors.QueueExistsError, match="compression"):
        queue.create(compression="zstd")
    queue.update(max_length=9)
    queue.publish(body)
    assert (queue.settings()["compression"], queue.stats().stored_bytes) == ("none", queue.stats().bytes)
    queue.update(compression=None)
    queue.publish(body)
    assert queue.settings()["compression"] is None
    assert queue.stats().stored_bytes < 0.6 * queue.stats().bytes
    with pytest.raises(errors.ConfigError, match="compression"):
        queue.update(compression="gzip")
