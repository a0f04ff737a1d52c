"""P11 clear errors. `fails` also checks that each error has a message and an action."""

from harness.common import pick
from harness.driver import fails, publish
from harness.queue import Queue


def test_an_error_names_what_is_missing(cluster, client):
    queue = Queue(cluster)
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
    queue.http("PUT", "", {})
    client.publish(queue, 2)
    assert queue.values() == [2]


def test_bad_settings_change_nothing(cluster, client):
    queue = Queue(cluster)
    with fails("CONFIG"):
        client.consumer(queue, prefetch=100_000)
    queue.http("DELETE", "")
    with fails("INVALID") as error:
        client.call("create", queue=queue.name, order="key", lease_ms=1)
    assert "lease" in error["details"]["field"]
    assert client.call("create", queue=queue.name, order="key", lease_ms=1500) is True
    assert client.call("create", queue=queue.name, order="key", lease_ms=1500) is False
    with fails("QUEUE_EXISTS"):
        client.call("create", queue=queue.name, order="total", lease_ms=1500)
    assert pick(queue.http("GET", "/subscriptions/default")["settings"], "order", "lease_ms") == ("key", 1500)


def test_a_consumer_reports_that_its_queue_was_deleted(cluster, client):
    queue = Queue(cluster)
    client.consumer(queue)
    queue.http("DELETE", "")
    with fails("UNKNOWN_QUEUE"):
        client.next()


def test_a_client_stays_in_its_namespace(cluster, start, language):
    queue = Queue(cluster)
    client = start(language, namespace=queue.name)
    with fails("UNKNOWN_NAMESPACE"):
        client.publish(queue, 1)
    cluster.http("PUT", f"namespaces/{queue.name}", {})
    queue.http("PUT", f"?namespace={queue.name}", {})
    client.publish(queue, 2)
    assert queue.http("GET", f"/messages/1?namespace={queue.name}")["body"] == "2"
    assert queue.values() == []
