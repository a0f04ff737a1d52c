"""Clusters of three nodes, and a deadline for each test."""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from conformance.harness.common import PATIENCE

pytest.register_assert_rewrite("harness")

from harness.broker import Brokers, running  # noqa: E402


@pytest.fixture(autouse=True)
def deadline(request: pytest.FixtureRequest) -> Iterator[None]:
    """Kafka clients retry for minutes. The timer repeats because closing can hang too."""
    seconds = 3600 if request.node.get_closest_marker("full") else 3 * PATIENCE
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail(f"no result after {seconds} s"))
    signal.setitimer(signal.ITIMER_REAL, seconds, 10)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)


@pytest.fixture(scope="session")
def shared() -> Iterator[Brokers]:
    with running(3) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared: Brokers) -> Brokers:
    """Three nodes with default settings, shared between tests. Nodes that an earlier test killed are back."""
    shared.heal()
    return shared


@pytest.fixture
def bootstrap(cluster: Brokers) -> str:
    return cluster.bootstrap


@pytest.fixture
def start() -> Iterator[Callable[..., Brokers]]:
    """`start("--kafka-partitions", "4")` returns a cluster that ends with the test."""
    with ExitStack() as stack:
        yield lambda *flags, size=3: stack.enter_context(running(size, *flags))
