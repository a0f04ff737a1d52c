"""A driver process. README.md describes the protocol."""

import json
import os
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import Empty, SimpleQueue

import pytest

from .common import ENVIRONMENT, PATIENCE, b64
from .queue import Queue

DRIVERS = Path(__file__).parents[1] / "drivers"
NATIVE = Path(os.environ.get("QUORATE_NATIVE_DIR", DRIVERS.parents[2] / "target/debug"))
LANGUAGES = {
    "rust": [NATIVE / "quorate-conformance"],
    "python": [sys.executable, DRIVERS / "python/driver.py"],
    "asyncio": [sys.executable, DRIVERS / "python/driver.py", "--asyncio"],
    "typescript": ["node", DRIVERS / "typescript/driver.mjs"],
}
WRONG = {
    name: [sys.executable, DRIVERS / "wrong.py", name, *LANGUAGES["rust"]]
    for name in ("drops-publish", "reads-ahead", "hides-stale")
}

LOCAL_STEPS = ("put", "delete", "require", "require_length_below")


class ClientError(Exception):
    def __init__(self, fields):
        super().__init__(fields)
        self.fields, self.reason = fields, fields["reason"]


@contextmanager
def fails(*reasons):
    """Expects an error of the client. Yields a dict that then has its fields."""
    fields = {}
    with pytest.raises(ClientError) as caught:
        yield fields
    fields.update(caught.value.fields)
    assert fields["reason"] in reasons, fields
    assert fields["message"]
    assert fields["action"]


def messages(values, **fields):
    return [{"value": value} | fields for value in values]


def publish(queue, value, key=None):
    message = {"value": value} | ({"key": b64(key)} if key else {})
    return {"op": "publish", "queue": queue.name, "message": queue.placed(message)}


def put(key, value):
    return {"op": "put", "key": key, "value": b64(value)}


def require(key, version):
    return {"op": "require", "key": key, "version": version}


def fan_in(name, index, of, queue, value, key=None):
    return publish(queue, value, key) | {"op": "fan_in", "key": name, "index": index, "of": of}


def wait_for_event(name: str, timeout_ms: int, queue: Queue, value: object, key: str) -> dict[str, object]:
    return publish(queue, value, key) | {"op": "wait_for_event", "key": name, "timeout_ms": timeout_ms}


def signal(name: str, value: object) -> dict[str, object]:
    return {"op": "signal", "key": name, "value": value}


def lease(delivery: dict[str, object]) -> dict[str, object]:
    return {name: delivery[name] for name in ("token", "partition") if name in delivery}


def ack(delivery):
    return {"op": "ack"} | lease(delivery)


class Driver:
    def __init__(self, name, layout, **options):
        self.name, pipe = name, subprocess.PIPE
        self.layout = layout
        self.process = subprocess.Popen((LANGUAGES | WRONG)[name], stdin=pipe, stdout=pipe, env=ENVIRONMENT)
        self.answers, self.jobs, self.cancelled = SimpleQueue(), SimpleQueue(), SimpleQueue()
        self.tried = SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()
        endpoints = [f"http://{node.client}" for node in layout.cluster.nodes]
        # Longer than the harness waits, so that a call that hangs until its timeout fails the scenario.
        defaults = {"endpoints": endpoints, "namespace": layout.namespace, "timeout_ms": 2 * PATIENCE * 1000}
        self.write(defaults | options)

    def write(self, value):
        self.process.stdin.write(json.dumps(value).encode() + b"\n")
        self.process.stdin.flush()

    def _read(self):
        inboxes = {"ok": self.answers, "error": self.answers, "job": self.jobs, "cancelled": self.cancelled}
        with self.process.stdout as lines:
            for line in lines:
                if line.endswith(b"\n"):  # a kill can cut the last line
                    [(kind, value)] = json.loads(line).items()
                    if kind == "tried":
                        [(kind, value)] = value.items()
                        inbox = self.tried
                    else:
                        inbox = inboxes[kind]
                    inbox.put(ClientError(value) if kind == "error" else value)
        for inbox in [*inboxes.values(), self.tried]:
            inbox.put(EOFError(f"the {self.name} driver has exited"))

    def take(self, inbox):
        try:
            value = inbox.get(timeout=PATIENCE + 5)
        except Empty:
            raise TimeoutError(f"the {self.name} driver is silent") from None
        if isinstance(value, Exception):
            raise value
        return value

    def kill(self):
        self.process.kill()
        self.process.wait()
        with suppress(BrokenPipeError):
            self.process.stdin.close()

    def close(self):
        """Closes the client, which must let the process exit."""
        self.call("close")
        self.process.stdin.close()
        assert self.process.wait(PATIENCE) == 0

    def begin(self, op, **arguments):
        self.layout.begin(self, {"op": op} | arguments)

    def answer(self):
        return self.take(self.answers)

    def call(self, op, **arguments):
        return self.layout.call(self, {"op": op} | arguments)

    def producer(self, queue):
        """Opens the session that is named after the queue."""
        return self.call("producer", queue=queue.name, session=queue.name)

    def publish_many(self, queue, batch, codec="json"):
        return self.call("publish", queue=queue.name, codec=codec, messages=[*map(queue.placed, batch)])

    def publish(self, queue, value, codec="json", **fields):
        [result] = self.publish_many(queue, [{"value": value} | fields], codec)
        if "error" in result:
            raise ClientError(result["error"])
        return result

    def consumer(self, queue, **options):
        defaults = {"subscription": "default", "prefetch": queue.credit_for(16)}
        self.call("consumer", queue=queue.name, **defaults | options)

    def next(self):
        delivery = self.call("next", wait_ms=PATIENCE * 1000)
        assert delivery, "nothing was delivered"
        return delivery

    def is_idle(self):
        return self.call("next", wait_ms=100) is None

    def settle(self, delivery, outcome="ack", **options):
        self.call("settle", **lease(delivery), outcome=outcome, **options)
        return delivery

    def extend(self, delivery, by_ms):
        self.call("extend", **lease(delivery), by_ms=by_ms)

    def commit(self, *steps, local_to=None):
        """With `local_to`, the client is bound to the home partition of that queue."""
        command = {"steps": steps}
        return self.call("commit", **local_to.placed(command) if local_to else command)

    def worker(self, queue, **options):
        prefetch = queue.credit_for(4)
        defaults = {"concurrency": 4, "prefetch": prefetch, "session_timeout_ms": PATIENCE * 1000}
        self.call("worker", queue=queue.name, **defaults | options)

    def job(self):
        return self.take(self.jobs)

    def finish(self, job, outcome="ack", **options):
        # Beside a partitioned lease, keys and requirements need `job.local()`.
        if "partition" in job and any(step["op"] in LOCAL_STEPS for step in options.get("steps", ())):
            options.setdefault("local", True)
        self.call("finish", **lease(job), outcome=outcome, **options)
        return job
