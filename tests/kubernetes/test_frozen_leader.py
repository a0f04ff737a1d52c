"""A leader that goes silent without a handover, as when its host fails."""

from harness.common import TOOLS_IMAGE, until
from harness.load import under_load
from harness.pods import start_client
from harness.release import is_ready


def test_the_others_take_over_from_a_frozen_leader(space, release):
    # Otherwise the node is process 1, which ignores SIGSTOP from inside its pod.
    release.install("--set podTemplateOverrides.spec.shareProcessNamespace=true")
    start_client(space)
    with under_load(space, "leader frozen", graceful=False) as load:
        leader = release.member("leader")
        freeze = "busybox sh -c 'kill -STOP $(busybox pidof quorate)'"
        space.run(f"kubectl debug {leader} --profile restricted --image {TOOLS_IMAGE} -- {freeze}")
        until("a failed readiness probe", lambda: not is_ready(space.get(f"pod {leader}")))
        load.flow()
        space.run(f"kubectl delete pod {leader} --now")
        release.settle()
