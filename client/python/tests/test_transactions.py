import pytest

from quorate import Client, Receipt, aio, errors


def test_a_transaction_applies_all_steps_or_none(client, queue):
    queue.publish("first")
    delivery, version = next(queue.consumer()), client.kv.put("k", 1)

    def steps():
        return client.transaction().ack(delivery).publish(queue, "second").put("k", 2)

    with pytest.raises(errors.PreconditionFailedError) as raised:
        steps().require_tail(queue, 1).require_absent("k").commit()
    assert raised.value.unmet == errors.Unmet("requirement", 1, version)
    transaction = steps().require_version("k", version).require_length_below(queue, 2)
    done = transaction.commit()
    assert (done.published, done.versions) == ([Receipt("q", 2, False)], [client.kv.get("k").version])
    assert queue.stats().acknowledged == 1
    with pytest.raises(errors.ConfigError, match="already been sent"):
        transaction.commit()
    with pytest.raises(errors.StaleLeaseError):
        client.transaction().require_held(delivery).put("k", 3).commit()


def test_a_delivery_belongs_to_its_client(settings, queue):
    queue.publish(1)
    with Client(**settings) as other, pytest.raises(errors.ConfigError, match="transaction's client"):
        other.transaction().ack(next(queue.consumer()))


def test_route_and_cancel(client):
    queue = client.queue("q")
    queue.create(routes=["orders.>"])
    client.transaction().route(1, subject="orders.new", id="a", delay=3600).commit()
    receipt = queue.publish(2, delay=3600)
    assert queue.stats().delayed == 2
    client.transaction().cancel(queue, "a").cancel(queue, receipt.position).commit()
    client.transaction().cancel(queue, "a", if_delayed=True).commit()
    assert queue.stats().delayed == 0


def test_kv(client):
    kv = client.kv
    version = kv.put("a", [1, 2], ttl=3600)
    kv.put("b", b"\xff")
    a, b = kv.get_many(["a", "b", "c"]).values()
    assert (a.json(tuple[int, int]), b.value, b.expires_at) == ((1, 2), b"\xff", None)
    assert a.expires_at
    with pytest.raises(errors.DecodeError):
        a.json(str)
    assert kv.wait("a") == kv.wait("a", version, timeout=0.01) == a
    kv.delete("a")
    assert kv.wait("a", version) is kv.get("a") is None


async def test_a_listing_spans_pages(client, settings):
    keys = [f"k/{n:04}" for n in range(1100)]
    for part in range(5):
        transaction = client.transaction().put("other", 0)
        for key in keys[part::5]:
            transaction.put(key, 0)
        transaction.commit()
    assert [entry.key for entry in client.kv.list("k/")] == keys
    async with aio.Client(**settings) as other:
        assert [entry.key async for entry in other.kv.list("k/")] == keys


def test_request_and_reply(queue):
    with pytest.raises(errors.TimeoutError):
        queue.request(1, timeout=0.05)
    with queue.worker()(lambda job: job.reply([job.value])):
        assert queue.request(2, set[int]) == {2}
