import pytest

from harness.commands import Commands
from harness.endpoint import Endpoint
from harness.postgres import running
from quorate.testing import Cluster


def pytest_addoption(parser):
    parser.addoption("--seeds", default="50", help="how many chaos seeds the application must pass")


@pytest.fixture(scope="session")
def postgres():
    with running("fsync=off") as server:
        yield server


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def commands(cluster, tmp_path):
    """The command line and a client, in an empty namespace."""
    with Commands(cluster.endpoints, cluster.create_namespace(), tmp_path) as commands:
        yield commands


@pytest.fixture
def database(postgres, commands):
    """An empty database with the tables of the outbox."""
    database = postgres.create_database()
    commands.run("outbox", "init", "--postgres", database.url)
    yield database
    postgres.admin.sql(f"DROP DATABASE {database.name} WITH (FORCE)")


@pytest.fixture
def relay(commands, database):
    relay = commands.outbox(database.url)
    relay.await_log("relaying")
    return relay


@pytest.fixture
def endpoint():
    endpoint = Endpoint()
    endpoint.start()
    yield endpoint
    endpoint.stop()
