"""Closing a client loses nothing, leaves nothing leased, and lets the process exit."""

from harness.driver import messages, publish
from harness.queue import Queue


def test_closing_flushes_a_producer(cluster, client):
    queue = Queue(cluster)
    client.producer(queue)
    client.begin("send", messages=messages(range(500)))
    client.begin("close")
    client.process.stdin.close()
    assert [client.answer(), client.answer()] == [None, None]
    assert queue.values() == list(range(500))


def test_closing_releases_the_messages_of_a_consumer(cluster, client):
    queue = Queue(cluster).fill(3)
    client.consumer(queue)
    client.settle(client.next())
    client.next()
    client.close()
    queue.has(consumers=0, acknowledged=1, ready=2, failed=0)


def test_closing_lets_a_running_handler_finish(cluster, client):
    source, target = Queue(cluster).fill(1), Queue(cluster)
    client.worker(source)
    client.finish(client.job(), "commit", steps=[publish(target, "done")], work_ms=200)
    client.close()
    source.has(consumers=0, acknowledged=1)
    assert target.values() == ["done"]
