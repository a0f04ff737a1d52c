"""The clients' own suites. Each function runs one, and returns the number of tests that passed."""

import re
import sys
from collections.abc import Callable, Sequence

from conformance.harness.common import until

from .broker import listens, running
from .containers import docker_host
from .processes import CONDA, DEBIAN, PYTHON, WORK, run, spawned


def pytest(package: str, arguments: Sequence[str], **variables: str) -> int:
    command = [str(PYTHON), "-m", "pytest", "-rfEsR", "--tb=short", "--disable-warnings", "--timeout=300"]
    if package != "aio_pika":
        # Its fixtures would put every test in an event loop.
        command += ["-p", "no:aiomisc"]
    report = run([*command, *arguments], WORK / "sources" / package, **variables)
    return int(re.findall(r"(\d+) passed", "0 passed" + report)[-1])


def against_one_node(package: str, *arguments: str) -> int:
    with running(1) as cluster:
        port = str(cluster.nodes[0].port)
        return pytest(package, arguments, RABBITMQ_HOST="127.0.0.1", RABBITMQ_5672_TCP=port)


def py_amqp(*extra: str) -> int:
    # Two TLS tests contact a public host. The others need certificates that the package lacks.
    excluded = ["--deselect", "t/integration/test_rmq.py::test_tls_", "-k", "not tls"]
    return against_one_node("amqp", "t/integration", *excluded, *extra)


def kombu(*extra: str) -> int:
    return against_one_node("kombu", "t/integration/test_py_amqp.py", *extra)


def celery(*extra: str) -> int:
    files = [f"t/integration/test_{name}.py" for name in ("tasks", "inspect", "group_chains")]
    # These two look for a worker process's log records in the test process, and fail on RabbitMQ too.
    excluded = ["--deselect", "t/integration/test_tasks.py::test_trace_log_arguments"]
    redis = [str(CONDA / "redis-server"), "--bind", "127.0.0.1", "--save", ""]
    with running(1) as cluster, spawned(redis, WORK):
        until("Redis", lambda: listens(6379))
        return pytest(
            "celery",
            ["-p", "celery.contrib.pytest", *files, *excluded, *extra],
            TEST_BROKER=f"py{cluster.nodes[0].url}",
            TEST_BACKEND="redis://127.0.0.1",
            REDIS_HOST="127.0.0.1",
        )


def aio_pika(*extra: str) -> int:
    # Its 22 MB exceed the limit of 16 MiB, which is RabbitMQ 4's default too.
    excluded = ["-k", "not test_big_message"]
    with docker_host() as address:
        return pytest("aio_pika", ["tests", "-o", "log_cli=false", *excluded, *extra], DOCKER_HOST=address)


def amqp091_go(*extra: str) -> int:
    with running(1) as cluster:
        report = run(
            [DEBIAN / "lib/go-1.19/bin/go", "test", "-v", "-vet=off", "-tags=integration", *extra],
            DEBIAN / "share/gocode/src/github.com/rabbitmq/amqp091-go",
            False,
            AMQP_URL=cluster.nodes[0].url,
            GO111MODULE="off",
            GOPATH=str(DEBIAN / "share/gocode"),
            GOCACHE=str(WORK / "go"),
        )
    # Three tests leave their connection open unless the product is RabbitMQ, which fails the leak check.
    assert "\nPASS\n" in report
    assert report.count("heartbeater on top of the stack") <= 3
    return report.count("\n--- PASS")


SUITES: dict[str, tuple[Callable[..., int], int]] = {
    "py-amqp": (py_amqp, 48),
    "amqp091-go": (amqp091_go, 116),
    "kombu": (kombu, 51),
    "celery": (celery, 92),
    "aio-pika": (aio_pika, 1156),
}

if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1] not in SUITES:
        sys.exit(f"name a suite: {', '.join(SUITES)}")
    suite, expected = SUITES[sys.argv[1]]
    print(f"{suite(*sys.argv[2:])} of {expected} passed")
