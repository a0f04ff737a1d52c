"""One shared node, connections that end with their test, and a deadline for each test."""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
from conformance.harness.cluster import Cluster
from conformance.harness.common import PATIENCE

pytest.register_assert_rewrite("harness")

from harness.broker import Gateway, running  # noqa: E402
from harness.client import Client  # noqa: E402
from harness.mqtt import Mqtt  # noqa: E402
from harness.stomp import Stomp  # noqa: E402
from harness.wire import Wire  # noqa: E402


@pytest.fixture(autouse=True)
def deadline(request: pytest.FixtureRequest) -> Iterator[None]:
    """pika waits for a reply forever. The timer repeats because closing can hang too."""
    seconds = 3600 if request.node.get_closest_marker("full") else 3 * PATIENCE
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail(f"no result after {seconds} s"))
    signal.setitimer(signal.ITIMER_REAL, seconds, 10)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    with running(1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def trio() -> Iterator[Cluster]:
    with running(3) as cluster:
        yield cluster


@pytest.fixture
def node(cluster: Cluster) -> Any:
    return cluster.nodes[0]


@pytest.fixture
def connect(node: Gateway) -> Iterator[Callable[..., Client]]:
    with ExitStack() as stack:
        yield lambda *login, **options: stack.enter_context(closing(Client(node.port, *login, **options)))


@pytest.fixture
def client(connect: Callable[..., Client]) -> Client:
    return connect()


@pytest.fixture
def wire(node: Gateway) -> Iterator[Wire]:
    with closing(Wire(node.port)) as wire:
        yield wire


@pytest.fixture
def stomp(node: Gateway) -> Iterator[Callable[..., Stomp]]:
    with ExitStack() as stack:
        yield lambda *version, **all: stack.enter_context(closing(Stomp(node.stomp_port, *version, **all)))


@pytest.fixture
def mqtt(node: Gateway) -> Iterator[Callable[..., Mqtt]]:
    with ExitStack() as stack:

        def connect(client_id: str = "", via: Gateway = node, **options: Any) -> Mqtt:
            return stack.enter_context(closing(Mqtt(via.mqtt_port, client_id, **options)))

        yield connect
