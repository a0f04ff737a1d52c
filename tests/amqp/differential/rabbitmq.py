"""A RabbitMQ node on loopback."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import ENVIRONMENT, until

from harness.broker import listens
from harness.processes import WORK, spawned

INSTALLED = WORK / "rabbitmq/env"
# Most steps wait for a sync, and none tests durability.
MEMORY = Path("/dev/shm")
NO_BUSY_WAITING = "+sbwt none +sbwtdcpu none +sbwtdio none"


@contextmanager
def rabbitmq(with_stomp: bool = False) -> Iterator[int]:
    """Yields the AMQP port, or that of the STOMP plugin."""
    amqp, stomp, distribution, epmd = (int(next(ADDRESSES).split(":")[1]) for _ in range(4))
    port = stomp if with_stomp else amqp
    with tempfile.TemporaryDirectory(prefix="quorate-rabbitmq-", dir=MEMORY) as directory:
        home = Path(directory)
        (home / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = 127.0.0.1:{amqp}\n"
            "distribution.listener.interface = 127.0.0.1\n"
            "log.file.level = error\n"
            # The default of 512 MiB would stay in memory.
            "raft.wal_max_size_bytes = 16000000\n"
            "disk_free_limit.absolute = 1MB\n" + with_stomp * f"stomp.listeners.tcp.1 = 127.0.0.1:{stomp}\n"
        )
        (home / "plugins").write_text("[rabbitmq_stomp]." if with_stomp else "[].")
        variables = {
            "HOME": directory,
            "PATH": f"{INSTALLED}/bin:{ENVIRONMENT['PATH']}",
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(epmd),
            # Unlike RabbitMQ's own settings, these reach the helper nodes that it starts.
            "ERL_FLAGS": f"{NO_BUSY_WAITING} -start_epmd false -kernel inet_dist_use_interface {{127,0,0,1}}",
            "RABBITMQ_NODENAME": "differential@localhost",
            "RABBITMQ_DIST_PORT": str(distribution),
            "RABBITMQ_CONFIG_FILE": f"{home}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{home}/plugins",
            "RABBITMQ_MNESIA_BASE": f"{home}/data",
            "RABBITMQ_LOG_BASE": f"{home}/log",
        }
        # Erlang would start epmd as a daemon, which outlives the test.
        with spawned([INSTALLED / "bin/epmd"], home, **variables):
            until("epmd", lambda: listens(epmd))
            with spawned([INSTALLED / "lib/rabbitmq/sbin/rabbitmq-server"], home, **variables) as server:
                until("RabbitMQ", lambda: listens(port) or server.poll() is not None)
                assert server.poll() is None, server.communicate()[0]
                yield port
