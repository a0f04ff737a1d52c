"""One release with default values, installed as the README says. Each test leaves it with three nodes."""

import json

import pika
import pytest

from harness.common import CommandError, documented, timed, until
from harness.load import under_load
from harness.namespace import new_namespace
from harness.pods import start_client
from harness.release import NODES, Release

GUIDE = "docs/kubernetes.md"
KEPT = "".join(f"{number}\n" for number in range(1000))


@pytest.fixture(scope="module")
def space():
    with new_namespace() as space:
        install, rest = documented("helm test").split("\n", 1)
        with timed("install to ready"):
            space.run(install)
        output = space.run(rest)
        assert "Succeeded" in output
        assert "quorum: 3 of 3 voters reachable" in output
        start_client(space)
        Release(space).fill("kept", KEPT)
        yield space


@pytest.fixture(autouse=True)
def nothing_is_lost_and_no_node_crashes(release):
    yield
    assert release.quorate("read kept --body") == KEPT
    assert release.containers("restartCount") == [0, 0, 0]


def test_disabling_bootstrap_restarts_nothing(space, release):
    before = release.containers()
    with under_load(space, "bootstrap disabled"):
        space.run(documented("bootstrap.enabled=false", GUIDE))
        release.settle()
    assert release.containers() == before


def test_all_pods_are_deleted(space, release):
    before = release.containers()
    with under_load(space, "all pods deleted", graceful=False):
        space.run(f"kubectl delete pods {NODES}")
        release.settle()
    assert set(release.containers()).isdisjoint(before)


def test_the_leader_is_deleted(space, release):
    with under_load(space, "leader deleted"):
        space.run(f"kubectl delete pod {release.member('leader')}")
        release.settle()


def test_a_changed_setting_restarts_every_pod(space, release):
    before = release.containers()
    with under_load(space, "rolling restart"):
        release.upgrade("config.log-bytes-max=700MiB")
        release.settle()
    assert set(release.containers()).isdisjoint(before)


def test_pods_are_evicted_one_at_a_time(space, release):
    def evict(pod):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{space.name}/pods/{pod}/eviction"
        return space.run(f"kubectl create --raw {path} --filename -", json.dumps(eviction))

    before = release.containers()
    with under_load(space, "two evictions"):
        leader, follower = release.member("leader"), release.member("follower")
        until("the first eviction", lambda: evict(leader))
        with pytest.raises(CommandError, match="disruption budget"):
            evict(follower)
        until("the second eviction", lambda: evict(follower))
        release.settle()
    assert len(set(release.containers()) - set(before)) == 2


def test_scaling_to_five_and_back(space, release):
    before = release.containers()
    with under_load(space, "3 to 5 to 3, twice") as load:
        # The second time, the new pods find the volumes of removed members.
        for count in (5, 3, 5, 3):
            space.run(documented(f"--reuse-values --set replicaCount={count}", GUIDE))
            release.settle(count)
            load.flow()
    assert release.containers() == before


def test_a_volume_is_lost(space, release):
    before = release.members()
    with under_load(space, "volume lost"):
        space.run(documented("delete pvc data-quorate-1", GUIDE))
        release.settle()
    replaced = [name for name, member in release.members().items() if member["id"] != before[name]["id"]]
    assert replaced == ["quorate-1"]


def test_one_service_address_is_enough_from_outside(space, release):
    release.upgrade("service.type=NodePort")
    host = release.pods()[0]["status"]["hostIP"]
    port = space.get("service quorate")["spec"]["ports"][0]["nodePort"]
    connection = f"--endpoint http://{host}:{port}"
    with under_load(space, "leader deleted, clients outside", program="quorate", connection=connection):
        space.run(f"kubectl delete pod {release.member('leader')}")
        release.settle()
    release.upgrade("service.type=ClusterIP")


def test_clients_and_the_console_work_through_a_port_forward_to_a_follower(space, release):
    follower = release.member("follower")
    with space.forward(follower, 7400) as grpc, space.forward(follower, 7402) as http:
        connection = f"--endpoint http://127.0.0.1:{grpc}"
        curl = f"curl --silent --show-error --fail --compressed http://127.0.0.1:{http}"
        with under_load(space, "port-forward", program="quorate", connection=connection) as load:
            assert "console.js" in space.run(f"{curl}/")
            assert "/v1/" in space.run(f"{curl}/console.js")
            assert load.queue in space.run(f"{curl}/v1/queues")


def test_amqp_clients_reach_the_service_and_get_the_policies(space, release):
    policy = "amqp.policies[0].pattern=.,amqp.policies[0].definition.max-length=1"
    release.upgrade(f"amqp.enabled=true,{policy}")
    release.settle()
    with space.forward("service/quorate", 5672) as port:
        channel = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port)).channel()
        channel.queue_declare("latest")
        for body in ("old", "new"):
            channel.basic_publish("", "latest", body)
        assert channel.basic_get("latest")[2] == b"new"
        channel.connection.close()
