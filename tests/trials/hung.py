"""The syncs of one node after the other hang for a minute, under load."""

import subprocess
import time

from nodes import NAMES, Beside, Nodes, until

SECONDS = 60
LOAD = ["bench", "pipeline", "--producers", "4", "--consumers", "4", "--size", "1KiB", "--rate", "20000"]


def trial():
    with Nodes() as nodes:
        nodes.lead("n1")
        for name in NAMES:
            load = nodes.command(*LOAD, "--seconds", str(SECONDS + 8), "--warmup", "0s")
            with subprocess.Popen(load, stdout=subprocess.DEVNULL) as load:
                time.sleep(6)
                role = "leader" if nodes.leader()["name"] == name else "follower"
                with Beside(nodes) as beside:
                    nodes.stall_file(name).touch()
                    time.sleep(SECONDS)
                nodes.stall_file(name).unlink()
            until(f"{name} to catch up", 60, lambda: nodes.has_caught_up(name))
            yield f"{name}, the {role}, has caught up, and the load lost nothing", nodes.are_running() and load.returncode == 0
            yield beside.longest_within(1000)
            yield beside.growth_within(100)


CASES = [(f"syncs hang for {SECONDS} s", trial)]
