"""A Kubernetes namespace, and a shell whose kubectl and helm use it."""

import json
import os
import re
import secrets
import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from subprocess import PIPE, Popen
from tempfile import TemporaryDirectory
from typing import Any

from .common import PATIENCE, ROOT, WORK, CommandError, until

RUN_LABEL = f"quorate-test={secrets.token_hex(8)}"


class Namespace:
    def __init__(self, directory: Path) -> None:
        self.name = f"quorate-test-{secrets.token_hex(4)}"
        self.directory = directory
        # The developer's own settings and credentials must not reach a test.
        self.environment = {
            "PATH": f"{WORK}/new:{WORK}/conda/env/bin:{os.environ['PATH']}",
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "kubeconfig"),
        }
        (directory / "helm").symlink_to(ROOT / "helm")
        given = shlex.quote(os.environ["QUORATE_TEST_KUBECONFIG"])
        self.run(f"""
            umask 077
            kubectl --kubeconfig {given} config view --minify --flatten > kubeconfig
            kubectl config set-context --current --namespace {self.name}
        """)

    @contextmanager
    def start(self, script: str) -> Iterator[Popen[str]]:
        """Runs the script until the block ends."""
        process = Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=self.directory,
            env=self.environment,
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE,
            text=True,
            start_new_session=True,
        )
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    def run(self, script: str, stdin: str = "") -> str:
        with self.start(script) as process:
            output, errors = process.communicate(stdin, timeout=2 * PATIENCE)
        if process.returncode:
            raise CommandError(f"{script}\nexit code {process.returncode}\n{output}{errors}")
        return output

    def get(self, what: str) -> Any:
        return json.loads(self.run(f"kubectl get {what} --output json"))

    @contextmanager
    def forward(self, target: str, port: int) -> Iterator[int]:
        """Yields a port on 127.0.0.1 that leads to the target's port."""
        with self.start(f"kubectl port-forward --address 127.0.0.1 {target} :{port}") as process:
            assert process.stdout
            found = re.search(r":(\d+) ->", process.stdout.readline())
            assert found, process.communicate(timeout=PATIENCE)
            yield int(found[1])

    def describe(self) -> str:
        """The pods, events and logs, for the report of a failure."""
        with suppress(CommandError, subprocess.TimeoutExpired):
            return self.run("""
                kubectl get pods --output wide
                kubectl events | tail -n 20
                for pod in $(kubectl get pods --output name); do
                    echo "--- $pod"
                    kubectl logs --tail 40 "$pod" 2>&1 || true
                done
            """)
        return "Kubernetes does not answer"


@contextmanager
def new_namespace() -> Iterator[Namespace]:
    """It admits only pods that are `restricted` and request resources."""
    with TemporaryDirectory() as directory:
        space = Namespace(Path(directory))
        try:
            space.run(f"""
                kubectl create namespace {space.name}
                kubectl label namespace {space.name} {RUN_LABEL} pod-security.kubernetes.io/enforce=restricted
                kubectl create quota compute --hard requests.cpu=2,requests.memory=4Gi
            """)
            until("the quota", lambda: space.get("quota compute")["status"].get("used"))
            until("the service account", lambda: space.get("serviceaccount default"))
            yield space
        finally:
            # The next test needs the pods' resources. The rest can go meanwhile.
            space.run(f"""
                kubectl delete statefulsets,deployments,pods --all --now || true
                kubectl delete namespace {space.name} --ignore-not-found --wait=false
            """)


def remove_namespaces() -> None:
    """Returns when all namespaces of this run are gone."""
    with TemporaryDirectory() as directory:
        Namespace(Path(directory)).run(f"kubectl delete namespaces --selector {RUN_LABEL}")
