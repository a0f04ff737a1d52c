import pytest
from conformance.harness.cluster import ADDRESSES

pytest.register_assert_rewrite("protocol.clients", "protocol.wire", "protocol.secured", "protocol.tenants")

from .clients import create  # noqa: E402
from .secured import running  # noqa: E402
from .tenants import Tenant, with_users  # noqa: E402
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


@pytest.fixture(scope="session")
def amqp_address():
    return next(ADDRESSES)


@pytest.fixture(scope="session")
def host(amqp_address):
    with with_users("--amqp-addr", amqp_address) as cluster:
        yield cluster


@pytest.fixture
def tenant(host):
    with Tenant(host) as tenant:
        yield tenant
