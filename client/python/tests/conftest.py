import asyncio
import inspect
import os
import signal
from contextlib import contextmanager

import pytest
from support import PATIENCE, ROOT

from quorate.testing import Cluster

# Its default is the working directory.
os.environ.setdefault("HYPOTHESIS_STORAGE_DIRECTORY", str(ROOT / "target/python/hypothesis"))

# Tests talk only to their own clusters.
for name in ("ENDPOINT", "CA_CERT", "CLIENT_CERT", "CLIENT_KEY", "TOKEN_FILE", "CONTEXT", "NAMESPACE"):
    os.environ.pop(f"QUORATE_{name}", None)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    if not inspect.iscoroutinefunction(test := pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    asyncio.run(asyncio.wait_for(test(**arguments), 2 * PATIENCE))
    return True


@pytest.fixture
def client(quorate_client):
    return quorate_client


@pytest.fixture
def settings(quorate_cluster, quorate_namespace):
    return {"endpoints": quorate_cluster.endpoints, "namespace": quorate_namespace}


@pytest.fixture
def queue(client):
    queue = client.queue("q")
    # With this lease, a message comes back only if the client gives it back.
    queue.create(backoff=(0.001, 0.001), lease=3600)
    return queue


@pytest.fixture
def tracked(client):
    queue = client.queue("tracked")
    queue.create(max_attempts=1, keep_status=3600, lease=3600)
    return queue


class Pausable(Cluster):
    @contextmanager
    def paused(self):
        self._process.send_signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)


@pytest.fixture(scope="session")
def quorate_cluster():
    with Pausable() as cluster:
        yield cluster
