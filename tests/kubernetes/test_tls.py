"""One release with TLS and users, installed as the README says."""

import ssl

import pytest

from harness.common import PATIENCE, CommandError, documented, until
from harness.load import IN_POD, under_load
from harness.namespace import new_namespace
from harness.pods import copy_to_client, start_client
from harness.release import Release

FIRST_ADMINISTRATOR = documented("user create operator")


def installation(space):
    return documented("tls init").replace(".default.svc", f".{space.name}.svc")


def connection(space, user=None):
    token = f" --token-file /scratch/{user}.token" if user else ""
    return f"--endpoint https://quorate.{space.name}.svc.cluster.local:7400 --ca-cert /scratch/ca.crt{token}"


@pytest.fixture(scope="module")
def space():
    with new_namespace() as space:
        space.run(installation(space))
        assert "secret/quorate-token replaced" in space.run(FIRST_ADMINISTRATOR)
        assert "Succeeded" in space.run("helm test quorate")
        start_client(space)
        copy_to_client(space, "tls/ca.crt", "/scratch/ca.crt")
        copy_to_client(space, "operator.token", "/scratch/operator.token")
        Release(space).settle()
        yield space


def test_repeating_the_first_administrators_commands_keeps_the_token(space):
    file = space.directory / "operator.token"
    token, secret = file.read_text(), space.get("secret quorate-token")["data"]
    space.run(FIRST_ADMINISTRATOR)
    assert file.read_text() == token
    assert file.stat().st_mode & 0o777 == 0o600
    # In another directory, without the token and then with a wrong one.
    for setup in ("true", "openssl rand -hex 32 > operator.token"):
        space.run(f"mkdir -p other; cd other; {setup}\n{FIRST_ADMINISTRATOR}")
        assert space.get("secret quorate-token")["data"] == secret


def test_users_may_do_only_what_they_were_granted(space, release):
    (space.directory / "reader.token").write_text(release.quorate("user create reader --token test"))
    copy_to_client(space, "reader.token", "/scratch/reader.token")
    release.quorate("grant add reader peek '*'")
    with under_load(space, "TLS with users", connection=connection(space, "operator")) as load:
        assert space.run(f"{IN_POD} read {load.queue} --body {connection(space, 'reader')}").startswith("0\n")
        with pytest.raises(CommandError, match="PERMISSION_DENIED"):
            space.run(f"{IN_POD} publish {load.queue} 0 {connection(space, 'reader')}")
        with pytest.raises(CommandError, match="UNAUTHENTICATED"):
            space.run(f"{IN_POD} read {load.queue} {connection(space)}")


def test_a_renewed_certificate_is_used_without_a_restart(space, release):
    def served():
        for number in range(3):
            with space.forward(f"quorate-{number}", 7400) as port:
                yield ssl.get_server_certificate(("127.0.0.1", port), timeout=PATIENCE)

    before, old = release.containers(), set(served())
    _, issue, create_secret, *_ = installation(space).splitlines()
    with under_load(space, "certificate renewed", connection=connection(space, "operator")):
        space.run(f"""
            rm tls/quorate.crt tls/quorate.key
            {issue}
            {create_secret} --dry-run=client --output=yaml | kubectl replace --filename=-
            {documented("secrets-changed", "docs/kubernetes.md")}
        """)
        until("the new certificate", lambda: old.isdisjoint(served()))
        assert release.containers() == before
        # Peers and clients now connect with the new certificate, and a new member joins with it.
        leader = release.member("leader")
        space.run(f"kubectl delete pvc data-{leader} --wait=false; kubectl delete pod {leader}")
        release.settle()
