"""Runs `quorate` against one cluster."""

import os
import re
import signal
import subprocess
import urllib.error
import urllib.request
import uuid
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from conformance.harness.common import PATIENCE, until

import quorate

Environment = dict[str, str]


class Relay:
    """A running `quorate outbox run` or `quorate push`."""

    def __init__(self, command: list[str], environment: Environment, log: Path) -> None:
        self._log = log
        with log.open("w") as file:
            command = [*command, "--http-addr=127.0.0.1:0"]
            self.process = subprocess.Popen(command, env=environment, stdout=file, stderr=file)

    def log(self) -> str:
        return self._log.read_text()

    def await_log(self, text: str) -> None:
        until(repr(text), lambda: self.process.poll() is not None or text in self.log())
        assert text in self.log(), self.log()

    def get(self, path: str) -> tuple[int, str]:
        self.await_log("health checks")
        url = re.findall(r"http://\S+", self.log())[0]
        try:
            with urllib.request.urlopen(url + path, timeout=PATIENCE) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def metric(self, name: str) -> float:
        found = re.findall(rf"^quorate_{re.escape(name)} (.+)", self.get("/metrics")[1], re.MULTILINE)
        return float(found[0]) if found else 0

    def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(PATIENCE) == 0, self.log()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        assert "panicked" not in self.log(), self.log()


class Commands(ExitStack):
    """Closing it ends its client and its relays."""

    def __init__(self, endpoints: list[str], namespace: str, home: Path) -> None:
        super().__init__()
        self.home = home
        self.client = self.enter_context(quorate.Client(endpoints, namespace=namespace))
        self.environment = {
            "HOME": str(home),
            "QUORATE_ENDPOINT": ",".join(endpoints),
            "QUORATE_NAMESPACE": namespace,
        }

    def attempt(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        command, environment = [os.environ["QUORATE_BIN"], *arguments], self.environment | variables
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=PATIENCE)

    def run(self, *arguments: str, **variables: str) -> str:
        done = self.attempt(*arguments, **variables)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def start(self, *arguments: str, **variables: str) -> Relay:
        log = self.home / f"{uuid.uuid4().hex}.log"
        relay = Relay([os.environ["QUORATE_BIN"], *arguments], self.environment | variables, log)
        self.callback(lambda: print(relay.log()[-4000:]))
        self.callback(relay.kill)
        return relay

    def outbox(self, url: str, *options: str, **variables: str) -> Relay:
        return self.start("outbox", "run", "--postgres", url, *options, **variables)

    def create(self, name: str, *options: str) -> quorate.Queue[Any]:
        self.run("queue", "create", name, *options)
        return self.client.queue(name)

    def file(self, name: str, text: str) -> str:
        """Writes a file that only its owner can read."""
        path = self.home / name
        path.write_text(text)
        path.chmod(0o600)
        return str(path)
