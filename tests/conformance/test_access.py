"""P13 access control."""

import pytest
from harness.cluster import running
from harness.common import b64, pick
from harness.driver import fails, publish
from harness.queue import Queue

PASSWORD = "correct horse"


@pytest.fixture(scope="module")
def cluster():
    with running(1) as cluster:
        grant = {"namespace": "*", "pattern": "*", "permissions": ["admin"]}
        cluster.http("PUT", "users/ada", {"password": PASSWORD, "grants": [grant]})
        cluster.headers = {"Authorization": "Basic " + b64(f"ada:{PASSWORD}")}
        cluster.headers = {"Authorization": "Bearer " + new_token(cluster, "ada")}
        yield cluster


def new_token(cluster, user):
    return cluster.http("POST", f"users/{user}/tokens", {"name": "test"})["token"]


def test_a_client_needs_credentials(cluster, client, start):
    queue, admin = Queue(cluster), start(client.name, user="ada", password=PASSWORD)
    with fails("UNAUTHENTICATED"):
        client.publish(queue, "anonymous")
    admin.publish(queue, "ada")
    assert queue.values() == ["ada"]


def test_a_token_allows_only_what_is_granted_at_the_time(cluster, start, language):
    own, other = Queue(cluster), Queue(cluster)
    grant = {"namespace": "default", "pattern": own.name, "permissions": ["publish"]}
    cluster.http("PUT", f"users/{own.name}", {"grants": [grant]})
    client = start(language, token=new_token(cluster, own.name))
    client.producer(own)
    client.publish(own, "granted")
    with fails("PERMISSION_DENIED") as error:
        client.consumer(own)
    assert pick(error["details"], "user", "permission") == (own.name, "consume")
    with fails("PERMISSION_DENIED"):
        client.commit(publish(own, "half"), publish(other, "half"))
    cluster.http("DELETE", f"users/{own.name}/tokens/test")
    # The message may leave on the open stream, after which the client can no longer ask about it.
    with fails("UNAUTHENTICATED", "OUTCOME_UNKNOWN"):
        client.publish(own, "revoked")
    assert (own.values(), other.values()) == (["granted"], [])
