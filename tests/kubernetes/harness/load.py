"""A producer and a consumer of numbered messages, and the check of their order and count."""

import json
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from subprocess import Popen
from threading import Event, Thread

from .common import FIGURES, PATIENCE, until
from .namespace import Namespace

PER_SECOND = 25
IN_POD = "kubectl exec --stdin client --container client -- quorate"


class Load:
    def __init__(self, queue: str, producer: Popen[str], consumer: Popen[str], rate: int) -> None:
        self.queue, self.producer, self.consumer, self.rate = queue, producer, consumer, rate
        self.sent = 0
        # Positions and numbers: a redelivery repeats both, a message stored twice only the number.
        self.received: list[tuple[int, int]] = []
        self.times: list[float] = []
        self.errors: list[str] = []
        self.stopping = Event()
        for work in (self._produce, self._consume):
            Thread(target=work, daemon=True).start()
        for process in (producer, consumer):
            Thread(target=self._collect_errors, args=[process], daemon=True).start()

    def _produce(self) -> None:
        assert self.producer.stdin
        with suppress(BrokenPipeError), self.producer.stdin as lines:
            while not self.stopping.wait(1 / self.rate):
                print(self.sent, file=lines, flush=True)
                self.sent += 1

    def _consume(self) -> None:
        assert self.consumer.stdout
        for line in self.consumer.stdout:
            position, _key, number = line.split("\t")
            self.times.append(time.monotonic())
            self.received.append((int(position), int(number)))

    def _collect_errors(self, process: Popen[str]) -> None:
        assert process.stderr
        for line in process.stderr:
            self.errors.append(f"{time.strftime('%T')} {line}")

    def wait_for(self, number: int) -> None:
        def has_arrived() -> bool:
            assert self.consumer.poll() is None, self.errors
            assert not self.producer.poll(), self.errors
            return bool(self.received) and self.received[-1][1] >= number

        until(f"message {number}", has_arrived)

    def flow(self) -> None:
        """Waits for messages that are not sent yet."""
        self.wait_for(self.sent + 10)

    def finish(self) -> None:
        self.flow()
        self.stopping.set()
        assert self.producer.wait(PATIENCE) == 0, self.errors
        self.wait_for(self.sent - 1)

    def check(self, what: str, graceful: bool) -> None:
        numbers = [number for _, number in dict.fromkeys(self.received)]
        redelivered = len(self.received) - len(numbers)
        pause = max(later - earlier for earlier, later in pairwise(self.times))
        FIGURES.append(
            f"{what}: {self.times[-1] - self.times[0]:.0f} s, {self.sent} messages, "
            f"{redelivered} redelivered, {len(self.errors)} error lines, longest pause {pause:.2f} s, "
            f"load average {os.getloadavg()[0]:.1f}"
        )
        FIGURES.extend(f"    {error.rstrip()}" for error in self.errors[:5])
        assert numbers == list(range(self.sent))
        # A redelivery goes back to the first unacknowledged message, and skips none from there.
        assert [(a, b) for (_, a), (_, b) in pairwise(self.received) if b > a + 1] == []
        if graceful:
            assert not self.errors, "".join(self.errors)
            assert redelivered == 0


@contextmanager
def under_load(
    space: Namespace,
    what: str,
    *,
    graceful: bool = True,
    program: str = IN_POD,
    connection: str = "",
    namespace: str = "default",
    rate: int = PER_SECOND,
) -> Iterator[Load]:
    """Every message must be stored once and arrive in order; if `graceful`, without errors or redelivery."""
    queue = f"load-{secrets.token_hex(4)}"
    connection = connection or f"--endpoint http://quorate.{space.name}.svc.cluster.local:7400"

    def command(arguments: str) -> str:
        return f"{program} {arguments} {connection} --namespace {namespace} --timeout {PATIENCE}s"

    def is_acknowledged() -> bool:
        stat = json.loads(space.run(command(f"stat {queue} --output json")))
        return bool(stat["length"] == 0)

    space.run(command(f"queue create {queue} --order total --retain until-done --retain for:1h"))
    with (
        space.start(command(f"publish {queue} --file -") + " > /dev/null") as producer,
        space.start(command(f"receive {queue} --follow")) as consumer,
    ):
        load = Load(queue, producer, consumer, rate)
        load.flow()
        yield load
        load.finish()
        until("the last acknowledgement", is_acknowledged)
        load.check(what, graceful)
        # This ends the consumer in its pod, which no signal to kubectl does.
        space.run(command(f"queue delete {queue}"))
