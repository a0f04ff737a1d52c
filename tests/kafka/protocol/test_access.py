"""What a user must not keep, see or delete, and the details of SCRAM."""

import hashlib
import hmac
import json
from contextlib import suppress

import pytest
from conformance.harness.common import b64, until

from harness.broker import output

from .tenants import join_share, keyed
from .wire import Code, Link, Transaction, batch, batches, settled

SALT = b"sixteen bytes..."
SALTED = hashlib.pbkdf2_hmac("sha256", b"secret", SALT, 4096)


def test_a_share_group_deletes_only_the_subscription_that_it_created(tenant):
    tenant.create("t")
    link = tenant.connect(tenant.user(("consume", "queue", "t"), ("consume", "key", "kafka/group/*")))
    for group in ("own", "replaced"):
        assert settled(lambda group=group: join_share(link, group, "t")) == Code.NONE
        assert join_share(link, group, "t", epoch=-1) == Code.NONE
    path = "queues/t/subscriptions"
    tenant.http("DELETE", f"{path}/replaced")
    tenant.http("PUT", f"{path}/replaced", {"order": "key"})
    tenant.write("t", batch(b"order"))
    results = link.call("DeleteGroups", 1, groups_names=["own", "replaced"]).results
    assert [it.error_code for it in results] == [Code.NONE] * 2
    assert [it["name"] for it in tenant.http("GET", path)["subscriptions"]] == ["replaced"]
    assert tenant.http("GET", f"{path}/replaced")["stats"]["length"] == 1


@pytest.mark.parametrize("revoked", ["", "/tokens/first"], ids=["user", "token"])
def test_idle_connections_close_with_their_credentials(tenant, revoked):
    tenant.set_quotas(connections=3)
    former, current = (tenant.user(("consume", "queue", "*")) for _ in range(2))
    links = [tenant.connect(former) for _ in range(2)]

    def logs_in():
        with suppress(ConnectionError), Link(tenant.node.address) as link:
            return link.login(f"{tenant.name}:{current.name}", current.token).error_code == Code.NONE

    assert not logs_in()
    tenant.cluster.http("DELETE", f"users/{former.name}{revoked}")
    for link in links:
        # The guarantee is 2 s. The rest is for a busy machine.
        link.socket.settimeout(10)
        with pytest.raises(ConnectionError):
            link.read(1)
    until("a free connection", logs_in)
    assert tenant.link.metadata().brokers


def test_an_offset_without_a_grant_on_its_topic_is_an_error(tenant):
    tenant.create("t")
    assert settled(lambda: tenant.link.commit("g", "t", 3)) == Code.NONE
    link = tenant.connect(tenant.user(("consume", "key", "kafka/group/*")))
    assert link.committed("g", "t") == (Code.TOPIC_AUTHORIZATION_FAILED, -1)


def test_a_transaction_is_described_without_topics_that_lack_a_grant(tenant):
    tenant.create("t")
    Transaction(tenant.link, "id", "t").begin()
    stranger = tenant.connect(tenant.user(("peek", "key", "kafka/transaction/*")))
    for link, topics in ((tenant.link, ["t"]), (stranger, [])):
        [state] = link.call("DescribeTransactions", 0, transactional_ids=["id"]).transaction_states
        assert (state.error_code, [it.topic for it in state.topics]) == (Code.NONE, topics)


def test_a_tombstone_stays_one_when_a_false_user_id_is_removed(tenant):
    tenant.create("t")
    link = tenant.connect(tenant.user(("publish", "queue", "t")))
    data = keyed([(b"key", None)], [("amqp-properties", b"\x00\x10\x04root")])
    assert link.produce("t", data)[0] == Code.NONE
    [[record]] = batches(tenant.link.fetch("t"))
    assert (record.key, record.value, record.headers) == (b"key", None, [("amqp-properties", b"\0\0")])


def test_explain_shows_keys_only_to_those_who_may_read_messages(tenant):
    tenant.http("PUT", "queues/q", {"order": "key"})
    tenant.write("q", keyed([(b"secret-key", b"value")] * 2))
    [job] = tenant.http("POST", "queues/q/receive", {"wait_ms": 30_000})["messages"]
    tenant.http("POST", "queues/q/settle", [{"lease": job["lease"], "outcome": "retry", "delay_ms": 600_000}])
    for permission, sees in (("peek", True), ("consume", True), ("publish", False)):
        user = tenant.user((permission, "queue", "q"))
        answer = tenant.http("GET", "queues/q/subscriptions/default/explain", user=user)
        assert ("secret-key" in json.dumps(answer)) == sees
        assert ("secret-key" in output(tenant.run("explain", "q", user=user))) == sees


def test_explain_hides_the_header_value_of_a_limit(tenant):
    def explain(user):
        return json.dumps(tenant.http("GET", "queues/t/subscriptions/default/explain", user=user))

    reader, writer = (tenant.user((it, "queue", "t")) for it in ("peek", "publish"))
    tenant.create("t")
    output(
        tenant.run(
            "sub", "create", "t", "default", "--max-concurrency=1", "--limit-per=customer", "--lease=10m"
        )
    )
    tenant.write("t", keyed([(b"a", b"1"), (b"b", b"2")], [("customer", b"secret-name")]))
    assert len(tenant.http("POST", "queues/t/receive", {"count": 2, "wait_ms": 30_000})["messages"]) == 1
    until("the limit", lambda: "secret-name" in explain(reader))
    answer = explain(writer)
    assert "concurrency" in answer
    assert "secret-name" not in answer


def challenge(link, first):
    assert link.call("SaslHandshake", 1, mechanism="SCRAM-SHA-256").error_code == Code.NONE
    return link.call("SaslAuthenticate", 1, auth_bytes=first.encode())


def scram(address, name, header="n,,", extension="", binding=None):
    """Returns the error code of a login whose proof is right."""
    with Link(address) as link:
        bare = f"{extension}n={name},r=nonce"
        answer = challenge(link, header + bare)
        if answer.error_code:
            return answer.error_code
        said = bytes(answer.auth_bytes).decode()
        last, key = (
            f"c={b64(binding or header)},{said.split(',')[0]}",
            hmac.digest(SALTED, b"Client Key", "sha256"),
        )
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{bare},{said},{last}".encode(), "sha256")
        proof = b64(bytes(one ^ other for one, other in zip(key, signature, strict=True)))
        return link.call("SaslAuthenticate", 1, auth_bytes=f"{last},p={proof}".encode()).error_code


@pytest.mark.parametrize(
    "fault", [{"binding": "y,,"}, {"extension": "m=new,"}, {"header": "n,a=root,"}], ids=["c", "m", "a"]
)
def test_scram_checks_every_attribute(tenant, fault):
    user = tenant.user(("peek", "queue", "*"))
    new = {"name": user.name, "mechanism": 1, "iterations": 4096, "salt": SALT, "salted_password": SALTED}
    assert (
        tenant.link.call("AlterUserScramCredentials", 0, upsertions=[new]).results[0].error_code == Code.NONE
    )
    address, name = tenant.node.address, f"{tenant.name}:{user.name}"
    assert [scram(address, name, it) for it in ("n,,", "y,,", f"n,a={name},")] == [Code.NONE] * 3
    assert scram(address, name, **fault) == Code.SASL_AUTHENTICATION_FAILED


def test_an_invalid_scram_upsertion_cancels_the_deletion(tenant):
    def alter(**changes):
        return tenant.link.call("AlterUserScramCredentials", 0, **changes).results[0].error_code

    user = tenant.user(("peek", "queue", "*"))
    which = {"name": user.name, "mechanism": 1}
    new = which | {"iterations": 4096, "salt": SALT, "salted_password": SALTED}
    assert alter(upsertions=[new]) == Code.NONE
    assert alter(deletions=[which], upsertions=[new | {"iterations": 1}]) == Code.UNACCEPTABLE_CREDENTIAL
    assert scram(tenant.node.address, f"{tenant.name}:{user.name}") == Code.NONE


def test_the_salt_of_an_unknown_user_is_the_same_in_every_namespace(tenant):
    def salt(name):
        with Link(tenant.node.address) as link:
            return bytes(challenge(link, f"n,,n={name},r=nonce").auth_bytes).split(b",")[1]

    assert salt("nobody") == salt(f"{tenant.name}:nobody") != salt("another")
