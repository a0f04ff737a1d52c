import pytest

pytest.register_assert_rewrite("protocol.clients", "protocol.wire", "protocol.secured")

from .clients import create  # noqa: E402
from .secured import running  # noqa: E402
from .wire import leader_link  # noqa: E402


@pytest.fixture
def topic(bootstrap):
    return create(bootstrap)


@pytest.fixture
def link(cluster, topic):
    """A raw connection to the leader of `topic`."""
    with leader_link(cluster, topic) as link:
        yield link


@pytest.fixture(scope="session")
def secured():
    with running(3) as cluster:
        yield cluster
