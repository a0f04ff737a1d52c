"""The same program with four unchanged client libraries, and Celery's delayed delivery."""

import sys
from pathlib import Path

import pytest

from harness.broker import running
from harness.processes import CONDA, DEBIAN, PYTHON, WORK, run

pytestmark = pytest.mark.full

PROGRAMS = Path(__file__).parent / "programs"
JARS = ":".join(f"{DEBIAN}/share/java/{name}.jar" for name in ("amqp-client", "slf4j-api", "slf4j-nop"))
COMMANDS = {
    "pika": [sys.executable, "tour.py"],
    "amqplib": ["node", "tour.cjs"],
    "php-amqplib": [CONDA / "php", "-d", f"include_path={DEBIAN}/share/php", "tour.php"],
    "java": ["java", "-cp", JARS, "Tour.java"],
}
EXPECTED = """\
work a
work b
work c
topic eu.order.paid
reply 7 PING
dead poison rejected jobs 1
"""


@pytest.fixture
def cluster():
    """The programs use the same names."""
    with running(1) as cluster:
        yield cluster


@pytest.mark.parametrize("library", COMMANDS)
def test_work_queue_topics_rpc_and_dead_letters(node, library):
    command = ["timeout", "300", *COMMANDS[library], str(node.port)]
    assert run(command, PROGRAMS, NODE_PATH=f"{WORK}/npm/node_modules") == EXPECTED


def test_a_celery_countdown_waits_in_the_broker(node):
    assert run([PYTHON, "countdown.py", node.url], PROGRAMS).splitlines() == [
        "1 celery_delayed_0",
        "6 celery_delayed_1 celery_delayed_2",
    ]
