"""A cluster with data shards, which changing `replicaCount` scales."""

from collections import Counter
from contextlib import ExitStack

import pytest

from harness.common import CommandError, documented, timed, until
from harness.load import under_load
from harness.pods import start_client

GUIDE = "docs/kubernetes.md"
NAMESPACES = [f"space{number}" for number in range(12)]
# These are under load. All of them hold a backlog.
BUSY = NAMESPACES[::3]
KEPT = "".join(f"{number}\n" for number in range(200))
ZONES = ["a", "b", "c"]
# Six pods with 39 replicas must fit on two shared cores, even if the build is not optimized.
VALUES = [
    "minReadySeconds=1",
    "resources.requests.cpu=200m,resources.requests.memory=256Mi",
    "config.heartbeat=300ms,config.election-timeout=3s",
    f"zones.byOrdinal={{{','.join(ZONES)}}}",
]


def is_balanced(release, count):
    """Whether exactly these pods hold the data shards, with replica and leader counts within one."""
    pods = [f"quorate-{ordinal}" for ordinal in range(count)]
    first, *shards = release.rows("shard list")
    assert sorted(first["nodes"]) == pods[:3]
    assert len(shards) == len(NAMESPACES)
    if any(shard["state"] != "active" for shard in shards):
        return False
    for shard in shards:
        assert sorted(pods.index(pod) % len(ZONES) for pod in shard["nodes"]) == [0, 1, 2], shard
    replicas = Counter(pod for shard in shards for pod in shard["nodes"])
    leaders = Counter(shard["leader"] for shard in shards)
    return all(max(of[pod] for pod in pods) - min(of[pod] for pod in pods) <= 1 for of in (replicas, leaders))


def test_scaling_to_six_and_back_moves_the_shards(space, release):
    def scale(count, command):
        with timed(f"scaling to {count} pods, until balanced"):
            space.run(command)
            release.settle(count, voters=3)
            until(f"balance on {count} pods", lambda: is_balanced(release, count))
        for load in loads:
            load.flow()

    release.install(" ".join(f"--set '{value}'" for value in VALUES))
    with pytest.raises(CommandError, match="first upgrade with votersMax=3"):
        release.upgrade("votersMax=3,replicaCount=6")
    space.run(documented("--set votersMax=3", GUIDE))
    release.settle()
    start_client(space)
    for name in NAMESPACES:
        release.quorate(f"namespace create {name} --partitions 1")
        release.fill("kept", KEPT, namespace=name)
    until("balance on 3 pods", lambda: is_balanced(release, 3))

    before = release.containers()
    with ExitStack() as stack:
        # A starved host still causes elections, which leave acknowledgements without an answer.
        loads = [
            stack.enter_context(
                under_load(space, f"3 to 6 to 3, twice, {name}", graceful=False, namespace=name, rate=10)
            )
            for name in BUSY
        ]
        # The second time, the new pods find the volumes of removed nodes.
        for _ in range(2):
            scale(6, documented("replicaCount=6", GUIDE))
            scale(3, documented("scaleDown.deadlineSeconds=", GUIDE))
        errors = [line for load in loads for line in load.errors]
        assert [line for line in errors if "may or may not have been settled" not in line] == []
    for name in NAMESPACES:
        assert release.quorate(f"read kept --body --namespace {name}") == KEPT
    assert release.containers() == before


def test_a_busy_cluster_grows_by_splits_and_replaces_a_lost_volume(space, release):
    def splits():
        # About 12 MiB, over all partitions.
        release.quorate(
            "bench publish --partitions 8 --shards 1 --size 256KiB --rate 16 --seconds 2 --keys 99"
        )
        return release.rows("cluster rebalance --split")[0]["new_shards"]

    def is_whole():
        return all(shard["tolerance"] == 1 for shard in release.rows("shard list"))

    release.install(" ".join(f"--set '{value}'" for value in [*VALUES, "votersMax=3"]))
    start_client(space)
    release.quorate("queue create kept --partitions 8 --shards 1")
    for key in range(16):
        release.quorate(f"publish kept {key} --key {key}")
    before = release.members()

    with under_load(space, "3 to 6 with splits, and a volume lost", graceful=False, rate=10) as load:
        space.run(documented("replicaCount=6", GUIDE))
        release.settle(6, voters=3)
        until("a split", splits)
        release.quorate("cluster rebalance --wait")
        shards = release.rows("shard list")[1:]
        assert {"quorate-3", "quorate-4", "quorate-5"} <= {pod for it in shards for pod in it["nodes"]}
        load.flow()

        space.run(documented("delete pvc data-quorate-1", GUIDE))
        release.settle(6, voters=3)
        until("three voters in each shard", is_whole)
    assert before["quorate-1"]["id"] not in [member["id"] for member in release.members().values()]
    assert sorted(map(int, release.quorate("receive kept --count 16 --body").split())) == list(range(16))
