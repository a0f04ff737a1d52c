"""Closing a client loses nothing, leaves nothing leased, and lets the process exit."""

from harness.driver import publish
from harness.entries import Needs, everywhere


@everywhere(quota=Needs("publish"))
def test_closing_flushes_a_producer(layout, client):
    queue = layout.queue()
    client.producer(queue)
    client.begin("send", messages=queue.messages(range(500)))
    client.begin("close")
    client.process.stdin.close()
    assert [client.answer(), client.answer()] == [None, None]
    assert queue.values() == list(range(500))


@everywhere
def test_closing_releases_the_messages_of_a_consumer(layout, client):
    queue = layout.queue().fill(3)
    client.consumer(queue)
    client.settle(client.next())
    client.next()
    client.close()
    queue.has(consumers=0, acknowledged=1, ready=2, failed=0)


@everywhere(quota=Needs("finish"))
def test_closing_lets_a_running_handler_finish(layout, client):
    source, target = layout.queue().fill(1), layout.queue()
    client.worker(source)
    client.finish(client.job(), "commit", steps=[publish(target, "done")], work_ms=200)
    client.close()
    source.has(consumers=0, acknowledged=1)
    assert target.values() == ["done"]
