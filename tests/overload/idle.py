"""Prints the share of a core that a node uses for idle consumers and readers. It asserts nothing."""

import argparse
import asyncio
import os
import time
from functools import partial
from pathlib import Path

from conformance.harness.common import PATIENCE

from drivers import DRIVERS
from harness.loads import open_idle
from harness.scene import Scene, run

ROLES = {"consume": "consumers", "follow": "readers"}


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def share(scene: Scene, seconds: float) -> float:
    used, began = cpu_seconds(scene.node.process.pid), time.monotonic()
    await asyncio.sleep(seconds)
    return (cpu_seconds(scene.node.process.pid) - used) / (time.monotonic() - began)


async def measure(scene: Scene, method: str, count: int, seconds: float) -> None:
    empty = await share(scene, min(seconds, 3))
    await open_idle(scene, method, count)
    loaded = await share(scene, seconds)
    print(
        f"| {scene.kind.name} | {scene.held():,} {ROLES[method]} | {100 * loaded:.1f} | {100 * empty:.1f}"
        f" | {scene.watchdog.peak_mib} |",
        flush=True,
    )


def main() -> None:
    kinds = {kind.name: kind for kind in DRIVERS}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=4000)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("protocols", nargs="*", metavar="PROTOCOL", help=", ".join(kinds))
    options = parser.parse_args()
    if unknown := set(options.protocols) - set(kinds):
        parser.error(f"unknown protocol: {', '.join(unknown)}")
    # HTTP/1.1 needs a connection for each, and one namespace may not get them all.
    slots = str(2 * options.count + 100)
    flags = ("--client-connections-max", slots, "--user-connections-max", slots)
    print("| Protocol | Waiting | % of a core | Without them | Peak MiB |\n|---|---|---|---|---|")
    for name in options.protocols or kinds:
        for method in filter(kinds[name].supports, ROLES):
            load = partial(measure, method=method, count=options.count, seconds=options.seconds)
            run(load, kinds[name], *flags, report=lambda _: None, seconds=options.seconds + 4 * PATIENCE)


if __name__ == "__main__":
    main()
