"""P13 access control."""

import pytest
from harness.common import b64, pick
from harness.driver import fails, publish
from harness.entries import Needs, everywhere

PASSWORD = "correct horse"

pytestmark = pytest.mark.cluster("secured")


@pytest.fixture(autouse=True)
def administrator(layout):
    if not (cluster := layout.cluster).headers:
        grant = {"namespace": "*", "pattern": "*", "permissions": ["admin"]}
        layout.lift()  # credentials are in force once every shard has them
        cluster.http("PUT", "users/ada", {"password": PASSWORD, "grants": [grant]})
        cluster.headers = {"Authorization": "Basic " + b64(f"ada:{PASSWORD}")}
        cluster.headers = {"Authorization": "Bearer " + new_token(layout, "ada")}


def new_token(layout, user):
    return layout.cluster.http("POST", f"users/{user}/tokens", {"name": "test"})["token"]


@everywhere(quota=Needs("publish"))
def test_a_client_needs_credentials(layout, client, start):
    queue, admin = layout.queue(), start(client.name, user="ada", password=PASSWORD)
    with fails("UNAUTHENTICATED"):
        client.publish(queue, "anonymous")
    admin.publish(queue, "ada")
    assert queue.values() == ["ada"]


@everywhere(quota=Needs("publish"))
def test_a_token_allows_only_what_is_granted_at_the_time(layout, start, language):
    own, other = layout.queue(), layout.queue()
    grant = {"namespace": layout.namespace, "pattern": own.name, "permissions": ["publish"]}
    layout.cluster.http("PUT", f"users/{own.name}", {"grants": [grant]})
    client = start(language, token=new_token(layout, own.name))
    client.producer(own)
    client.publish(own, "granted")
    with fails("PERMISSION_DENIED") as error:
        client.consumer(own)
    assert pick(error["details"], "user", "permission") == (own.name, "consume")
    with fails("PERMISSION_DENIED"):
        client.commit(publish(own, "half"), publish(other, "half"))
    layout.lift()  # so is a revocation
    layout.cluster.http("DELETE", f"users/{own.name}/tokens/test")
    # The message may leave on the open stream, after which the client can no longer ask about it.
    with fails("UNAUTHENTICATED", "OUTCOME_UNKNOWN"):
        client.publish(own, "revoked")
    assert (own.values(), other.values()) == (["granted"], [])
