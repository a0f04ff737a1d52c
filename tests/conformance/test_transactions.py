"""P6 atomic transactions and P7 consistent reads."""

from harness.common import b64, pick
from harness.driver import ack, fails, publish, put, require
from harness.entries import Apart, Needs, everywhere


@everywhere(quota=Needs("commit"))
def test_a_transaction_applies_whole_and_once(layout, client):
    source, target = layout.queue().fill(1), layout.queue()
    old, new = f"{source.name}/old", f"{source.name}/new"
    [version] = source.transact(put=[{"key": old, "value": "x"}])["versions"]
    client.consumer(source)
    steps = [ack(client.next()), publish(target, "a"), publish(target, "b"), put(new, b"\xff\0")]
    done = client.commit(require(old, version), *steps, {"op": "delete", "key": old}, local_to=source)
    assert done["positions"] == target.relayed([1, 2])
    with fails("PRECONDITION_FAILED", "STALE_LEASE"):
        client.commit(*steps, local_to=source)
    source.has(acknowledged=1)
    assert target.values() == ["a", "b"]
    [entry] = source.entries().values()
    assert pick(entry, "key", "value_base64", "version") == (new, b64(b"\xff\0"), done["versions"][0])


@everywhere(quota=Needs("commit"))
def test_a_rejected_transaction_changes_nothing(layout, client):
    source, target = layout.queue().fill(1), layout.queue()
    full = layout.queue(beside=source, max_length=1).fill(1)
    client.consumer(source)
    steps = [ack(client.next()), publish(target, "a"), put(source.name, "x")]
    for reason, step in [("PRECONDITION_FAILED", require(source.name, 7)), ("QUEUE_FULL", publish(full, 2))]:
        with fails(reason):
            client.commit(*steps, step, local_to=source)
        source.has(leased=1)
        assert (target.values(), source.entries()) == ([], {})
    client.commit(*steps, local_to=source)  # the delivery is still usable
    source.has(acknowledged=1)


@everywhere
def test_a_lost_lease_rejects_the_transaction(layout, client):
    source, target = layout.queue().fill(1), layout.queue()
    client.consumer(source)
    delivery = client.next()
    source.revoke()
    with fails("PRECONDITION_FAILED", "STALE_LEASE"):
        client.commit(ack(delivery), publish(target, "a"))
    source.has(length=1)
    assert target.values() == []


@everywhere(down=Apart("sums need every partition"))
def test_reads_show_every_confirmed_write(layout, client):
    queue = layout.queue()
    key = queue.placed({"key": queue.name})
    assert client.call("get", **key) is None
    for n in range(1, 4):
        [version] = queue.transact(put=[{"key": queue.name, "value": str(n)}])["versions"]
        assert client.call("get", **key) == {"value": b64(str(n)), "version": version}
        lease = queue.fill(6).local("POST", "/receive", {"count": 3})["messages"][0]["lease"]
        queue.transact(settle=[{"lease": lease, "outcome": "park", "reason": "invalid"}])
        stats = client.call("stats", queue=queue.name)
        assert stats == {"length": queue.stats()["length"], "ready": 3 * n, "leased": 2 * n, "parked": n}
