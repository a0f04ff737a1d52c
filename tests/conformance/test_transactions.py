"""P6 atomic transactions and P7 consistent reads."""

from harness.common import b64, pick
from harness.driver import ack, fails, publish, put, require
from harness.queue import Queue


def test_a_transaction_applies_whole_and_once(cluster, client):
    source, target = Queue(cluster).fill(1), Queue(cluster)
    old, new = f"{source.name}/old", f"{source.name}/new"
    [version] = cluster.transact(put=[{"key": old, "value": "x"}])["versions"]
    client.consumer(source)
    steps = [ack(client.next()), publish(target, "a"), publish(target, "b"), put(new, b"\xff\0")]
    done = client.commit(require(old, version), *steps, {"op": "delete", "key": old})
    assert done["positions"] == [1, 2]
    with fails("PRECONDITION_FAILED", "STALE_LEASE"):
        client.commit(*steps)
    source.has(acknowledged=1)
    assert target.values() == ["a", "b"]
    [entry] = cluster.entries(source.name).values()
    assert pick(entry, "key", "value_base64", "version") == (new, b64(b"\xff\0"), done["versions"][0])


def test_a_rejected_transaction_changes_nothing(cluster, client):
    source, target, full = Queue(cluster).fill(1), Queue(cluster), Queue(cluster, max_length=1).fill(1)
    client.consumer(source)
    steps = [ack(client.next()), publish(target, "a"), put(source.name, "x")]
    for reason, step in [("PRECONDITION_FAILED", require(source.name, 7)), ("QUEUE_FULL", publish(full, 2))]:
        with fails(reason):
            client.commit(*steps, step)
        source.has(leased=1)
        assert (target.values(), cluster.entries(source.name)) == ([], {})
    client.commit(*steps)  # the delivery is still usable
    source.has(acknowledged=1)


def test_a_lost_lease_rejects_the_transaction(cluster, client):
    source, target = Queue(cluster).fill(1), Queue(cluster)
    client.consumer(source)
    delivery = client.next()
    source.revoke()
    with fails("PRECONDITION_FAILED", "STALE_LEASE"):
        client.commit(ack(delivery), publish(target, "a"))
    source.has(length=1)
    assert target.values() == []


def test_reads_show_every_confirmed_write(cluster, client):
    queue = Queue(cluster)
    assert client.call("get", key=queue.name) is None
    for n in range(1, 4):
        [version] = cluster.transact(put=[{"key": queue.name, "value": str(n)}])["versions"]
        assert client.call("get", key=queue.name) == {"value": b64(str(n)), "version": version}
        lease = queue.fill(6).http("POST", "/receive", {"count": 3})["messages"][0]["lease"]
        cluster.transact(settle=[{"lease": lease, "outcome": "park", "reason": "invalid"}])
        stats = client.call("stats", queue=queue.name)
        assert stats == {"length": queue.stats()["length"], "ready": 3 * n, "leased": 2 * n, "parked": n}
