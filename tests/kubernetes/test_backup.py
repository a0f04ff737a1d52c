"""Scheduled backups to S3, and a restore on new volumes."""

import secrets

from harness.common import timed, until
from harness.load import under_load
from harness.pods import start_client, start_s3

# The example ends with the list `extraEnv`.
VALUES = """
cat helm/quorate/ci/backups-values.yaml - > values.yaml <<END
  - {name: AWS_ENDPOINT, value: "http://s3:9000"}
  - {name: AWS_ALLOW_HTTP, value: "true"}
END
"""


def test_a_backup_taken_under_load_is_restored(space, release):
    def backups():
        paths = space.run("kubectl exec s3 -- busybox find /scratch -name '*.backup'")
        return set(paths.replace("/scratch/", "s3://").split())

    start_s3(space)
    space.run(VALUES)
    release.install("--values values.yaml --set config.backup-every=5s,config.backup-keep=1000")
    start_client(space)
    # Large enough for an upload in several parts.
    large = [secrets.token_hex(100_000) for _ in range(100)]
    release.fill("large", "\n".join(large))

    with under_load(space, "scheduled backups") as load:
        confirmed, earlier = len(load.received), backups()
        # The first new one may have begun before the messages were counted.
        backup = until("two more backups", lambda: sorted(backups() - earlier)[1:])[0]
        until("the end of the upload", lambda: release.quorate(f"backup verify {backup}"))

    space.run("helm uninstall quorate --wait; kubectl delete pvc --all")
    with timed("restore to ready"):
        release.install(f"--values values.yaml --set config.restore-from={backup}")

    with under_load(space, "after the restore"):
        assert release.quorate("read large --body").split() == large
        numbers = [int(line) for line in release.quorate(f"read {load.queue} --body").split()]
    assert numbers == list(range(len(numbers)))
    assert confirmed <= len(numbers) <= load.sent
