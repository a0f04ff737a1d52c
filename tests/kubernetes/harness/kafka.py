"""The Kafka client kcat, in a pod or on the test's host."""

import json
import shlex
from dataclasses import dataclass
from typing import Any

from .common import PATIENCE, WORK
from .namespace import Namespace


@dataclass
class Kcat:
    space: Namespace
    bootstrap: str
    # In the pod of `start_tools`.
    inside: bool

    def run(self, arguments: str, stdin: str = "") -> str:
        command = f"timeout {PATIENCE} kcat -b {self.bootstrap} -m {PATIENCE} {arguments}"
        if self.inside:
            # `kubectl exec` can lose an input that ends at once.
            script = f"printf %s {shlex.quote(stdin)} | busybox {command}"
            return self.space.run(f"kubectl exec tools -- busybox sh -c {shlex.quote(script)}")
        files = shlex.quote(str(WORK / "kcat"))
        return self.space.run(f"PATH={files}/usr/bin:$PATH LD_LIBRARY_PATH={files}/libs {command}", stdin)

    def metadata(self) -> Any:
        return json.loads(self.run("-L -J"))

    def brokers(self) -> dict[int, str]:
        """The advertised address of each broker id."""
        return {broker["id"]: broker["name"] for broker in self.metadata()["brokers"]}

    def leaders(self, topic: str) -> list[int]:
        topics = [one for one in self.metadata()["topics"] if one["topic"] == topic]
        return [partition["leader"] for one in topics for partition in one["partitions"]]

    def produce(self, topic: str, partition: int, records: list[str]) -> None:
        """Each record is `KEY:VALUE`."""
        lines = "".join(f"{record}\n" for record in records)
        self.run(f"-P -t {topic} -p {partition} -K : -X enable.idempotence=true", lines)

    def consume(self, topic: str, group: str) -> dict[int, list[tuple[int, str]]]:
        """Reads to the end and commits. Returns each partition's offsets and records as they arrived."""
        output = self.run(rf"-G {group} -X auto.offset.reset=earliest -e -f '%p %o %k:%s\n' {topic}")
        received: dict[int, list[tuple[int, str]]] = {}
        for partition, offset, record in map(str.split, output.splitlines()):
            received.setdefault(int(partition), []).append((int(offset), record))
        return received
