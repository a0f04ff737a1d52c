"""From the chart and image of the first release, with clients of that release."""

import shlex
from contextlib import contextmanager

from harness.common import WORK, load_image, until
from harness.load import under_load
from harness.pods import start_client


@contextmanager
def while_old_nodes_stop(space, what):
    """A leader of the first release stops without answering the acknowledgements in flight."""
    with under_load(space, what, graceful=False) as load:
        yield
        load.flow()
        assert [line for line in load.errors if "was settled is not known" not in line] == []


def transfer_while_paused(release, queue, leader):
    """The manual's way to have no acknowledgement in flight when an old leader steps down."""
    release.quorate(f"sub pause {queue} default")
    until("no leases", lambda: release.rows(f"stat {queue}")[0]["leased"] == 0)
    release.quorate(f"cluster transfer-leader {leader}")
    release.quorate(f"sub resume {queue} default")


def test_an_upgrade_is_rolled_back_then_repeated_and_finalized(space, release):
    def old_pods():
        release.settle()
        return [pod["spec"]["containers"][0]["image"].endswith(":old") for pod in release.pods()]

    def wait_for_state(state):
        until(f"the state {state}", lambda: release.rows("cluster upgrade status")[0]["state"] == state)

    def active_version():
        return min(row["active"] for row in release.rows("cluster version"))

    load_image("old")
    release.install("--set image.tag=old,minReadySeconds=1", chart=shlex.quote(str(WORK / "old/chart")))
    start_client(space)
    first = active_version()

    with under_load(space, "upgrade from the first release, with a paused transfer") as load:
        if release.member("leader") == "quorate-2":
            transfer_while_paused(release, load.queue, "quorate-0")
        release.upgrade("image.tag=,updateStrategy.partition=2")
        assert old_pods() == [True, True, False]
        transfer_while_paused(release, load.queue, "quorate-2")
        release.upgrade("updateStrategy.partition=0")
        assert old_pods() == [False] * 3
        wait_for_state("ready")

    with under_load(space, "rollback", graceful=False):
        space.run("helm rollback quorate 1")
        assert old_pods() == [True] * 3
        assert active_version() == first

    with while_old_nodes_stop(space, "plain upgrade from the first release"):
        space.run("helm upgrade quorate helm/quorate --reset-then-reuse-values --set image.tag=")
        assert old_pods() == [False] * 3

    with under_load(space, "leader deleted, then finalize, with old clients"):
        space.run(f"kubectl delete pod {release.member('leader')}")
        release.settle()
        wait_for_state("ready")
        release.quorate("cluster upgrade finalize")
        wait_for_state("done")
    assert active_version() > first
    assert release.containers("restartCount") == [0, 0, 0]
