"""Messages whose copies do not fit in one log entry."""

import pytest
from conformance.harness.common import until

from harness.broker import running


@pytest.fixture(scope="module")
def cluster():
    """Keeps these queues out of the shared node."""
    with running(1) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("count", "size"),
    [
        (70, 1 << 20),
        (5, 10_000_000),
        pytest.param(1000, 1, marks=pytest.mark.full),
        pytest.param(2000, 1 << 20, marks=pytest.mark.full),
    ],
)
def test_a_message_and_a_dead_letter_reach_every_queue(client, count, size):
    exchange = client.exchange("fanout")
    source = client.queue(dead_letter_exchange=exchange)
    queues = [client.bound(exchange) for _ in range(count)]
    client.channel.basic_publish(exchange, "", "a" * size)
    client.channel.basic_publish("", source, "b" * size)
    client.reject(source)
    for queue in queues:
        until(f"both copies in {queue}", lambda queue=queue: client.ready(queue) == 2)
    assert {client.drain(queue) for queue in (queues[0], queues[-1])} == {"a" * size + "b" * size}
