import pytest

from quorate import Client, errors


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


def test_a_bad_option_is_named(client, settings):
    bad = {"max_atempts": 1, "lease": "5s", "order": "fifo", "backoff": 1, "routes": "a", "retain": 7}
    for name, value in {**bad, "max_length": -1, "auto_ack": "yes", "ttl": float("inf")}.items():
        with pytest.raises(errors.ConfigError, match=name):
            client.queue("q").create(**{name: value})
    with pytest.raises(errors.ConfigError, match="password"):
        Client(**settings, user="anna")
    assert client.list_queues() == []
