"""Grants for topics and client ids, and quotas, in MQTT and STOMP."""

from contextlib import closing

import pytest
from conformance.harness.cluster import HttpError
from conformance.harness.common import until

from harness import stomp as stomp_client
from harness.broker import running
from harness.client import unique
from harness.mqtt import RefusedError, letters
from harness.mqtt_packets import SUBSCRIBE, Message, binary

NOT_AUTHORIZED = 0x87
KEPT = {"clean": False, "session_expiry": 3600}


@pytest.fixture(scope="module")
def cluster():
    with running(1) as cluster:
        token = cluster.nodes[0].cli("user", "create", "admin", "--admin", "--token", "test").strip()
        cluster.headers["Authorization"] = f"Bearer {token}"
        cluster.admin = ("", token)
        yield cluster


def grant(pattern, *permissions, **more):
    return {"namespace": "default", "pattern": pattern, "permissions": permissions} | more


def own_topics(name, levels=">"):
    return grant(f"amq.topic.{name}.{levels}", "publish", "consume", resource="subject")


def device(cluster, *also):
    """Creates a user with one client id and its own topics, and returns its login."""
    name = unique().replace(".", "-")
    grants = [own_topics(name), grant(f"mqtt.client.{name}", "publish", "consume"), *also]
    cluster.http("PUT", f"users/{name}", {"grants": grants})
    return name, cluster.http("POST", f"users/{name}/tokens", {"name": "test"})["token"]


def refusal(connect, *arguments, **options):
    with pytest.raises(RefusedError) as refused:
        connect(*arguments, **options)
    return refused.value.code


def test_a_device_uses_only_its_own_id_and_topics(cluster, mqtt):
    name, _ = login = device(cluster, grant(">", "publish", "consume", resource="subject"))
    assert refusal(mqtt, name) == NOT_AUTHORIZED
    assert refusal(mqtt, name, login=(name, "wrong")) == 0x86
    assert refusal(mqtt, "other", login=login) == NOT_AUTHORIZED
    with pytest.raises(RefusedError, match=r"0x87 .*amq\.topic\.other\.a"):
        mqtt(name, login=login, will=Message("other/a"))
    client = mqtt(name, login=login, session_expiry=60)
    filters = "#", "+/a", f"$share/g/{name}/a", f"{name}/#"
    assert [client.subscribe(it, 2) for it in filters] == [NOT_AUTHORIZED] * 3 + [2]
    assert client.publish("other/a", retain=True) == NOT_AUTHORIZED
    assert client.publish(f"{name}/a", b"a", 2, retain=True) == 0
    assert letters(client.receive()) == "a"


def test_a_grant_for_keys_reaches_neither_retained_messages_nor_sessions(cluster, mqtt):
    mqtt("admin", login=cluster.admin).publish("secret/a", b"a", retain=True)
    _, token = device(cluster, grant("*", "publish", "peek", resource="key"))
    own = {"Authorization": f"Bearer {token}"}
    assert cluster.entries("$mqtt/")
    assert cluster.http("GET", "kv?prefix=$mqtt/", headers=own)["entries"] == []
    for key in "$mqtt/retained/secret/a", "$mqtt/packets/admin", "$mqtt/copies/admin":
        with pytest.raises(HttpError, match="403"):
            cluster.http("POST", "transact", {"put": [{"key": key, "value": "1"}]}, own)
    assert cluster.http("GET", "connections", headers=own)["total"] == 0


def test_a_deleted_user_is_disconnected_and_has_no_will(cluster, mqtt):
    name, _ = login = device(cluster)
    watcher = mqtt(login=cluster.admin)
    watcher.subscribe(f"{name}/#")
    client = mqtt(name, login=login, will=Message(f"{name}/will", b"-"))
    cluster.http("DELETE", f"users/{name}")
    assert client.ending() == NOT_AUTHORIZED
    # This ends the earlier session at once.
    mqtt(name, login=cluster.admin).publish(f"{name}/a", b"a")
    assert letters(watcher.receive()) == "a"


def test_stomp_has_the_same_grants_for_topics(cluster, node):
    name, token = device(cluster)
    queues = grant(f"stomp-subscription-{name}/*", "manage", "consume")
    cluster.http("PATCH", f"users/{name}", {"grant": [queues]})
    with closing(stomp_client.Stomp(node.stomp_port, login=name, passcode=token)) as client:
        client.subscribe(f"/topic/{name}.#")
        client.send(f"/topic/{name}.a", "a")
        assert stomp_client.letters(client.receive()) == "a"
        with pytest.raises(stomp_client.RefusedError):
            client.send("/topic/other.a", "b")


def test_each_client_id_counts_once_against_the_connection_quota(cluster, mqtt):
    cluster.http("PUT", "namespaces/small", {"connections": 3})
    login = ("small:", cluster.admin[1])
    *_, client = (mqtt(client_id, login=login) for client_id in "aba")
    assert refusal(mqtt, "c", login=login) == 0x97
    client.subscribe("a")
    client.publish("a", b"a")
    assert letters(client.receive()) == "a"


def test_a_subscriber_that_loses_a_grant_loses_only_that_subscription(cluster, mqtt):
    name, _ = login = device(cluster, grant("mqtt.share.*", "consume"))
    client, writer = mqtt(name, login=login, **KEPT), mqtt(login=cluster.admin)
    for topics in f"{name}/a", f"{name}/b", f"$share/g/{name}/a":
        assert client.subscribe(topics) == 1
    cluster.http("PATCH", f"users/{name}", {"grant": [own_topics(name, "b")], "revoke": [own_topics(name)]})
    assert client.ending() == NOT_AUTHORIZED
    assert [writer.publish(f"{name}/{it}", it.encode()) for it in "ab"] == [0x10, 0]
    client = mqtt(name, login=login, **KEPT)
    assert letters(client.receive()) == "b"
    cluster.http("PATCH", f"users/{name}", {"grant": [own_topics(name)]})
    client.ending()
    writer.publish(f"{name}/a", b"c")
    assert letters(mqtt(name, login=login, **KEPT).receive()) == "c"


def test_another_user_resumes_only_the_subscriptions_that_it_may_have(cluster, mqtt):
    name, _ = login = device(cluster)
    first = mqtt(name, login=cluster.admin, **KEPT)
    first.subscribe("hidden")
    first.subscribe(f"{name}/a")
    writer = mqtt(login=cluster.admin)
    writer.publish("hidden", b"-")
    first.peek()
    second = mqtt(name, login=login, **KEPT)
    assert writer.publish("hidden", b"-") == 0x10
    writer.publish(f"{name}/a", b"a")
    assert letters(second.receive()) == "a"


def test_the_waiting_messages_of_a_withheld_subscription_are_parked(cluster, mqtt):
    name, _ = login = device(cluster)
    client = mqtt(name, login=login, **KEPT)
    client.subscribe(f"{name}/a", 2)
    client.publish(f"{name}/a", b"a", 2)
    client.disconnect()
    cluster.http("PATCH", f"users/{name}", {"revoke": [own_topics(name)]})
    client, path = mqtt(name, login=login, **KEPT), f"queues/mqtt.client.{name}/subscriptions/default"
    until("a parked message", lambda: cluster.http("GET", path)["stats"]["parked"] == 1)
    client.ping()
    assert not client.inbox


@pytest.mark.parametrize("quota", [{"bytes": 1}, {"keys": 1}])
def test_a_subscriber_returns_and_drains_its_queue_at_a_quota(cluster, node, mqtt, quota):
    cluster.http("PUT", f"namespaces/{(namespace := unique())}")
    options = KEPT | {"login": (f"{namespace}:", cluster.admin[1]), "will": Message("will", b"x")}
    client = mqtt("a", **options)
    client.subscribe("a", 2)
    for letter in b"a", b"b":
        client.publish("a", letter, 2)
    client.disconnect()
    cluster.http("PUT", f"namespaces/{namespace}", quota, {"If-Match": "*"})
    assert letters(mqtt("a", **options).receive(2)) == "ab"


def in_namespace(cluster, **quotas):
    cluster.http("PUT", f"namespaces/{(namespace := unique())}", quotas)
    return f"{namespace}:", cluster.admin[1]


def test_a_subscriber_waits_for_a_slot_in_the_consumer_quota(cluster, mqtt):
    login = in_namespace(cluster, consumers=1)
    first, second = mqtt(login=login), mqtt(login=login)
    first.subscribe("a")
    first.publish("a", b"a")
    first.receive()
    second.subscribe("b")
    second.publish("b", b"b")
    second.publish("other")
    first.disconnect()
    assert letters(second.receive()) == "b"


def test_a_member_of_a_group_returns_at_the_consumer_quota(cluster, mqtt):
    login = in_namespace(cluster, consumers=1)
    member, other = mqtt("a", login=login, **KEPT), mqtt(login=login)
    member.subscribe("$share/g/a")
    member.disconnect()
    other.subscribe("$share/g/b")
    member = mqtt("a", login=login, **KEPT)
    for _ in range(20):
        member.publish("a", b"a")
    other.disconnect()
    assert letters(member.receive(20)) == "a" * 20


def test_a_subscribe_does_not_hide_that_the_queue_was_deleted(cluster, mqtt):
    login = in_namespace(cluster, consumers=1)
    mqtt(login=login).subscribe("$share/g/other")
    client = mqtt("a", login=login, **KEPT)
    client.subscribe("a")
    client.publish("a")
    cluster.http("DELETE", f"queues/mqtt.client.a?namespace={login[0][:-1]}")
    with pytest.raises(ConnectionError):
        client.subscribe("b")
    assert not mqtt("a", login=login, **KEPT).present


def test_many_copies_begin_at_a_byte_quota(cluster, mqtt):
    login = in_namespace(cluster)
    client, topics = mqtt("a", login=login, **KEPT), [f"{'a' * 70}/{number}" for number in range(80)]
    for topic in topics:
        client.publish(topic, b"x", retain=True)
    client.subscribe("other")
    path = f"namespaces/{login[0][:-1]}"
    cluster.http("PUT", path, {"bytes": 1}, {"If-Match": "*"})
    codes = client.request(SUBSCRIBE, {}, b"".join(binary(topic) + b"\1" for topic in topics))
    cluster.http("PUT", path, {"bytes": 0}, {"If-Match": "*"})
    granted = {topic for topic, code in zip(topics, codes, strict=True) if code == 1}
    assert {message.topic for message in client.receive(len(granted))} == granted
    assert all(client.publish(topic) == 0x10 for topic in topics if topic not in granted)


def test_copies_leave_space_for_publishers_and_for_each_other(cluster, mqtt):
    login = in_namespace(cluster, bytes=200_000)
    writer, reader = mqtt(login=login), mqtt(login=login)
    for number in range(90):
        writer.publish(f"b/{number}", b"x" * 1000, retain=True)
    writer.publish("a", b"x" * 55_000, retain=True)
    reader.subscribe("live")
    reader.subscribe("a")
    reader.subscribe("b/+")
    assert writer.publish("live", b"x" * 2000) == 0
    assert len({message.topic for message in reader.receive(91)}) == 91


def test_retained_messages_arrive_although_their_copies_exceed_the_quota(cluster, mqtt):
    client, count = mqtt(login=in_namespace(cluster, bytes=400_000)), 300
    for number in range(count):
        assert client.publish(f"a/{number}", b"x" * 1000, retain=True) < 0x80
    assert client.subscribe("a/#") == 1
    assert len({message.topic for message in client.receive(count)}) == count
