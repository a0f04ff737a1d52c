"""P11 clear errors. `fails` also checks that each error has a message and an action."""

from functools import partial

from harness.common import pick
from harness.driver import fails, publish
from harness.entries import Apart, Needs, everywhere


@everywhere(quota=Needs("publish"), down=Apart("sums need every partition"))
def test_an_error_names_what_is_missing(layout, client):
    queue = layout.queue()
    with fails("UNKNOWN_SUBSCRIPTION") as error:
        client.consumer(queue, subscription="missing")
    assert error["details"]["subscription"] == "missing"
    queue.http("DELETE", "")
    for call in (
        lambda: client.publish(queue, 1),
        lambda: client.consumer(queue),
        lambda: client.commit(publish(queue, 1)),
        lambda: client.call("stats", queue=queue.name),
    ):
        with fails("UNKNOWN_QUEUE") as error:
            call()
        assert pick(error, "retryable", "details") == (False, {"queue": queue.name})
    queue.create()
    client.publish(queue, 2)
    assert queue.values() == [2]


@everywhere(quota=Needs("create"), down=Apart("definitions need every partition"))
def test_bad_settings_change_nothing(layout, client):
    queue = layout.queue()
    with fails("CONFIG"):
        client.consumer(queue, prefetch=100_000)
    queue.http("DELETE", "")
    create = partial(client.call, "create", queue=queue.name, partitions=queue.partitions, shards=1)
    with fails("INVALID") as error:
        create(order="key", lease_ms=1)
    assert "lease" in error["details"]["field"]
    assert create(order="key", lease_ms=1500) is True
    assert create(order="key", lease_ms=1500) is False
    with fails("QUEUE_EXISTS"):
        create(order="none", lease_ms=1500)
    assert pick(queue.http("GET", "/subscriptions/default")["settings"], "order", "lease_ms") == ("key", 1500)


@everywhere
def test_a_consumer_reports_that_its_queue_was_deleted(layout, client):
    queue = layout.queue()
    client.consumer(queue)
    queue.http("DELETE", "")
    with fails("UNKNOWN_QUEUE"):
        client.next()


@everywhere
def test_a_client_stays_in_its_namespace(layout, start, language):
    queue = layout.spread()
    client = start(language, namespace=queue.name)
    with fails("UNKNOWN_NAMESPACE"):
        client.publish(queue, 1)
    layout.cluster.http("PUT", f"namespaces/{queue.name}", {})
    layout.cluster.http("PUT", f"queues/{queue.name}?namespace={queue.name}", {})
    client.publish(queue, 2)
    stored = layout.cluster.http("GET", f"queues/{queue.name}/messages/1?namespace={queue.name}")
    assert stored["body"] == "2"
    assert queue.values() == []
