"""The clients' own suites. Each function runs one, and returns the number of tests that passed."""

import re
import sys
from collections.abc import Callable
from functools import partial

from . import librdkafka
from .broker import running
from .processes import WORK, run

KAFKA_PYTHON_EXCLUDED = {
    "test_create_describe_delete_acls": "needs ACLs",
    "test_create_partitions": "assigns replicas, and to broker 0",
    "test_kafka_consumer_unsupported_encoding": "expects a fetched batch to be compressed",
    "test_describe_configs_broker_resource_returns_configs": "expects listeners that can be changed",
    "test_elect_leaders": "Raft elects leaders",
    "test_describe_log_dirs": "partitions have no directories",
    "test_alter_replica_log_dirs": "partitions have no directories",
    "test_alter_partition_reassignments": "shards move, not partitions",
    "test_list_partition_reassignments": "shards move, not partitions",
}


def kafka_python(*extra: str) -> int:
    command = [str(WORK / "kafka-python/bin/python"), "-m", "pytest", "-rfEs", "--tb=short"]
    command += ["--show-capture=no", "--timeout-method=signal", "--disable-warnings"]
    files = [f"test/integration/test_{name}_integration.py" for name in ("admin", "consumer", "producer")]
    command += [f"--deselect={file}::{name}" for file in files for name in KAFKA_PYTHON_EXCLUDED]
    with running(3, "--kafka-partitions", "4") as cluster:
        report = run(
            [*command, *files, *extra],
            WORK / "sources",
            KAFKA_URI=f"kafka://{cluster.nodes[0].address}",
            # What the client infers from the versions of our requests.
            KAFKA_VERSION="3.8.0",
            KAFKA_ROOT=".",
        )
    return int(re.findall(r"(\d+) passed", "0 passed" + report)[-1])


SUITES: dict[str, tuple[Callable[..., int], int]] = {
    "librdkafka": (partial(librdkafka.suite, librdkafka.CLASSIC, "3.9.0", "default"), 69),
    "librdkafka-share": (partial(librdkafka.suite, librdkafka.SHARE, "4.2.0", "spread"), 14),
    "kafka-python": (kafka_python, 42),
}

if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1] not in SUITES:
        sys.exit(f"name a suite: {', '.join(SUITES)}")
    suite, expected = SUITES[sys.argv[1]]
    print(f"{suite(*sys.argv[2:])} of {expected} passed")
