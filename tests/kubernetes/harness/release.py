"""The Helm release `quorate` and its cluster."""

import json
from typing import Any

from .common import PATIENCE, REPOSITORY, until
from .namespace import Namespace

NODES = "--selector app.kubernetes.io/component=node"


class Release:
    def __init__(self, space: Namespace) -> None:
        self.space = space

    def install(self, options: str = "", chart: str = "helm/quorate") -> None:
        self.space.run(f"helm install quorate {chart} --wait --set image.repository={REPOSITORY} {options}")
        self.settle()

    def upgrade(self, values: str) -> None:
        self.space.run(f"helm upgrade quorate helm/quorate --reuse-values --set {values}")

    def quorate(self, arguments: str) -> str:
        return self.space.run(f"kubectl exec quorate-0 -- quorate {arguments}")

    def fill(self, queue: str, lines: str, namespace: str = "default") -> None:
        target = f"{queue} --namespace {namespace}"
        self.quorate(f"queue create {target}")
        # `kubectl exec` can lose an input that ends at once.
        with self.space.forward("service/quorate", 7400) as port:
            self.space.run(f"quorate publish {target} --file - --endpoint http://127.0.0.1:{port}", lines)

    def rows(self, arguments: str) -> list[Any]:
        return [json.loads(line) for line in self.quorate(f"{arguments} --output json").splitlines()]

    def members(self) -> dict[str, Any]:
        """Those of shard 0."""
        return {member["name"]: member for member in self.rows("cluster status") if member["shard"] == 0}

    def member(self, role: str) -> str:
        names = until(f"a {role}", lambda: [n for n, one in self.members().items() if one["role"] == role])
        return names[0]

    def pods(self) -> list[Any]:
        return list(self.space.get(f"pods {NODES}")["items"])

    def containers(self, field: str = "containerID") -> list[Any]:
        """A field of each node's container status. The id changes with every restart."""
        return [pod["status"]["containerStatuses"][0][field] for pod in self.pods()]

    def settle(self, count: int = 3, voters: int | None = None) -> None:
        """Waits until the rollout is over, with exactly this many ready pods and reachable voters."""
        voters = voters or count
        self.space.run(f"kubectl rollout status statefulset quorate --timeout {PATIENCE}s")
        until(f"{count} ready pods", lambda: list(map(is_ready, self.pods())) == [True] * count)
        until(f"{voters} voters", lambda: list(map(is_voting, self.members().values())) == [True] * voters)


def is_ready(pod: Any) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def is_voting(member: Any) -> bool:
    return member["role"] in ("leader", "follower")
