"""MQTT on one node: messages, subscriptions and sessions."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest
from conformance.harness.common import until

from harness.broker import running
from harness.client import unique
from harness.mqtt import RefusedError, letters
from harness.mqtt_packets import PUBACK, PUBCOMP, PUBREC, PUBREL, SUBSCRIBE, Message, binary, packet

NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 4, 8, 16, 32
KEPT = {"clean": False, "session_expiry": 3600}


@pytest.fixture
def topic():
    return unique().replace(".", "-")


def send(client, topic, text, **options):
    for letter in text:
        client.publish(topic, letter.encode(), **options)


def stats(cluster, queue):
    return cluster.http("GET", f"queues/{queue}/subscriptions/default")["stats"]


def queues(cluster):
    return [queue["name"] for queue in cluster.http("GET", "queues?limit=1000")["queues"]]


@pytest.mark.parametrize("version", [3, 4, 5])
def test_a_message_has_the_lower_of_two_qos_levels(mqtt, topic, version):
    reader, writer = mqtt(unique(), version=version), mqtt(unique(), version=version)
    for granted in range(3):
        assert reader.subscribe(f"{topic}/+", granted) == granted
        for qos in range(3):
            writer.publish(f"{topic}/a.b", b"\0\xff", qos)
            assert reader.receive()[0][:4] == (f"{topic}/a.b", b"\0\xff", min(qos, granted), False)


def test_odd_topics_match_only_their_filters(mqtt, topic):
    client = mqtt()
    for topics in f"{topic}/*", f"{topic}/+/", f"+/{topic}", f"${topic}/#":
        client.subscribe(topics)
    wanted = [f"{topic}/*", f"{topic}//", f"/{topic}", f"${topic}", f"{topic}/> é/"]
    for name in f"{topic}/x", f"{topic}.*", f"$x/{topic}", *wanted:
        client.publish(name)
    assert [message.topic for message in client.receive(len(wanted))] == wanted


@pytest.mark.parametrize(
    "user", [[("b", "1"), ("a", "2"), ("b", "3")], [("", "x"), ("mqtt-qos", "0")], [("n", "v")] * 200]
)
def test_properties_arrive_unchanged(mqtt, topic, user):
    client = mqtt()
    client.subscribe(topic, identifiers=[300])
    own = {"utf8": 1, "content_type": "a/b", "response_topic": "r/1", "correlation": b"\0", "user": user}
    client.publish(topic, b"x", expiry=500, **own)
    [message] = client.receive()
    assert 400 < message.properties.pop("expiry") <= 500
    assert (message.properties, message.qos) == (own | {"identifiers": [300]}, 1)


def test_other_protocols_exchange_messages_with_mqtt(node, mqtt, stomp, client, topic):
    device, browser, queue = mqtt(), stomp(), client.bound("amq.topic", f"{topic}.up")
    browser.subscribe(f"/topic/{topic}.up")
    device.publish(f"{topic}/up", b"\0a", content_type="a/b", user=[("colour", "red")])
    _, properties, body = client.get(queue, auto_ack=True)
    assert (body, properties.content_type, properties.headers["colour"]) == ("\0a", "a/b", "red")
    [frame] = browser.receive()
    assert (frame.body, frame.headers["content-type"], frame.headers["colour"]) == (b"\0a", "a/b", "red")

    device.subscribe(f"{topic}/down")
    properties = pika.BasicProperties("a/b", headers={"colour": "red"}, correlation_id="c")
    client.channel.basic_publish("amq.topic", f"{topic}.down", b"b", properties)
    browser.send(f"/topic/{topic}.down", "b", content_type="a/b", colour="red", correlation_id="c")
    for message in device.receive(2):
        assert message[:3] == (f"{topic}/down", b"b", 1)
        assert message.properties == {"content_type": "a/b", "correlation": b"c", "user": [("colour", "red")]}


@pytest.mark.parametrize("layout", [[], ["--partitions", "3", "--shards", "1"]])
def test_a_queue_takes_topics_with_a_level_as_the_key(node, mqtt, topic, layout):
    node.cli(
        "queue", "create", topic, "--topic", f"{topic}/+/up", "--key-level", "2", "--order", "key", *layout
    )
    client = mqtt()
    for device in "a", "10.0.0.1":
        client.publish(f"{topic}/{device}/up", b"1")
    assert client.publish(f"{topic}/a/down") == 0x10
    lines = node.cli("receive", topic, "--count", "2", "-o", "json").splitlines()
    assert sorted(json.loads(line)["key"] for line in lines) == ["10.0.0.1", "a"]


def test_a_retained_message_reaches_new_subscriptions_until_it_is_cleared(mqtt, topic):
    client = mqtt()
    send(client, f"{topic}/1", "ab", retain=True)
    send(client, f"{topic}/2", "c", retain=True)
    client.publish(f"{topic}/2", retain=True)
    client.subscribe(f"{topic}/#", 1 | RETAINED_IF_NEW)
    client.subscribe(f"{topic}/#", 1 | RETAINED_IF_NEW)
    client.subscribe(f"{topic}/+", 1 | NO_RETAINED)
    send(client, f"{topic}/3", "d", retain=True)
    client.subscribe(f"{topic}/4", 1 | RETAIN_AS_PUBLISHED)
    send(client, f"{topic}/4", "e", retain=True)
    assert [(it.payload, it.retain) for it in client.receive(3)] == [
        (b"b", True),
        (b"d", False),
        (b"e", True),
    ]


def test_retained_messages_fill_several_pages(mqtt, topic):
    client = mqtt()
    for number in range(1, 601):
        client.send(Message(f"{topic}/{number}/{number % 2}", b"x", 1, True, id=number))
    client.subscribe(f"{topic}/+/1")
    assert len({message.topic for message in client.receive(300)}) == 300


def test_no_local_leaves_out_the_clients_own_messages(mqtt, topic):
    client = mqtt()
    client.subscribe(topic, 1 | NO_LOCAL)
    send(client, topic, "a")
    send(mqtt(), topic, "b")
    assert letters(client.receive()) == "b"


def test_a_session_repeats_unacknowledged_messages_with_their_ids(mqtt, topic):
    first, writer = mqtt(topic, **KEPT), mqtt()
    first.subscribe(topic)
    send(writer, topic, "ab")
    first.receive()
    unsettled = first.peek()
    first.disconnect()
    send(writer, topic, "c")
    second = mqtt(topic, **KEPT)
    again, new = second.receive(2)
    assert (first.present, second.present) == (0, 1)
    assert (again, new.payload, new.dup) == (unsettled._replace(dup=True), b"c", False)


def test_qos_2_exchanges_continue_on_the_next_connection(mqtt, topic):
    reader, writer = mqtt(f"{topic}r", **KEPT), mqtt(f"{topic}w", **KEPT)
    reader.subscribe(topic, 2)
    writer.send(message := Message(topic, b"a", 2, id=7))
    writer.acked(PUBREC, 7)
    reader.ack(PUBREC, number := reader.peek().id)
    reader.acked(PUBREL, number)

    reader, writer = mqtt(f"{topic}r", **KEPT), mqtt(f"{topic}w", **KEPT)
    writer.send(message._replace(dup=True))
    writer.acked(PUBREC, 7)
    for code in 0, 0x92:
        writer.ack(PUBREL, 7)
        assert writer.acked(PUBCOMP, 7) == code
    writer.send(message._replace(payload=b"b"))
    reader.acked(PUBREL, number)
    assert letters(reader.receive()) == "b"


def test_the_id_of_a_qos_2_message_that_expired_in_flight_is_released(cluster, mqtt, topic):
    reader, writer = mqtt(topic, **KEPT), mqtt()
    reader.subscribe(topic, 2)
    writer.publish(topic, b"-", 2, expiry=2)
    number = reader.peek().id
    reader.disconnect()
    until("the expiry", lambda: stats(cluster, f"mqtt.client.{topic}")["length"] == 0)
    reader = mqtt(topic, **KEPT)
    send(writer, topic, "a", qos=2)
    reader.acked(PUBREL, number)
    assert letters(reader.receive()) == "a"


def test_the_release_of_an_expired_message_is_repeated_until_it_is_completed(cluster, mqtt, topic):
    reader, writer = mqtt(topic, **KEPT), mqtt()
    reader.subscribe(topic, 2)
    writer.publish(topic, b"-", 2, expiry=2)
    number = reader.peek().id
    reader.disconnect()
    until("the expiry", lambda: stats(cluster, f"mqtt.client.{topic}")["length"] == 0)
    send(writer, topic, "a", qos=2)
    for _ in range(2):
        reader = mqtt(topic, **KEPT)
        reader.acked(PUBREL, number)
        reader.disconnect()


def test_the_ids_of_purged_qos_2_messages_are_released_after_a_crash(mqtt):
    with running(1) as cluster:
        node = cluster.nodes[0]
        reader = mqtt("reader", node, **KEPT)
        reader.subscribe("t", 2)
        send(mqtt(via=node), "t", "xyz", qos=2)
        numbers = [reader.peek().id for _ in range(3)]
        node.kill()
        cluster.heal()

        def is_purged():
            node.cli("queue", "purge", "mqtt.client.reader", "--yes")
            return stats(cluster, "mqtt.client.reader")["length"] == 0

        until("the leases end", is_purged)
        reader = mqtt("reader", node, **KEPT)
        send(mqtt(via=node), "t", "a", qos=2)
        for number in numbers:
            reader.acked(PUBREL, number)
        assert letters(reader.receive()) == "a"


def test_waiting_qos_2_messages_share_the_commit_of_their_ids(cluster, mqtt, topic):
    def version():
        return cluster.http("GET", "kv?prefix=$mqtt/packets/" + topic)["entries"][0]["version"]

    reader = mqtt(topic, **KEPT)
    reader.subscribe(topic, 2)
    reader.disconnect()
    send(mqtt(), topic, "a" * 100, qos=2)
    reader = mqtt(topic, **KEPT)
    reader.peek()
    first = int(version())
    for _ in range(99):
        reader.peek()
    assert int(version()) - first < 20


def test_a_message_in_flight_keeps_qos_2_after_its_subscription_changes(mqtt, topic):
    reader = mqtt(topic, **KEPT)
    reader.subscribe(topic, 2)
    send(mqtt(), topic, "a", qos=2)
    number = reader.peek().id
    reader.subscribe(topic, 1)
    reader.disconnect()
    [message] = mqtt(topic, **KEPT).receive()
    assert (message.id, message.qos) == (number, 2)


def test_a_message_without_a_lifetime_reaches_a_waiting_subscriber(mqtt, client, topic):
    reader = mqtt()
    reader.subscribe(topic)
    # This shows that the subscriber's consumer is attached.
    client.publish(topic, "a", "amq.topic")
    assert letters(reader.receive()) == "a"
    client.publish(topic, "b", "amq.topic", expiration="0")
    assert letters(reader.receive()) == "b"


def test_a_message_that_expires_while_it_is_prefetched_is_not_sent(mqtt, topic):
    reader, writer = mqtt(receive_max=1), mqtt()
    reader.subscribe(topic)
    send(writer, topic, "a")
    first = reader.peek()
    writer.publish(topic, b"-", expiry=1)
    send(writer, topic, "b")
    time.sleep(3)
    reader.settle(first)
    assert letters(reader.receive()) == "b"
    send(writer, topic, "c")
    assert letters(reader.receive()) == "c"


def test_a_message_that_is_repeated_at_qos_0_has_no_dup_flag(mqtt, topic):
    first = mqtt(topic, **KEPT)
    first.subscribe(topic)
    send(first, topic, "a")
    first.peek()
    first.subscribe(topic, 0)
    [message] = mqtt(topic, **KEPT).receive()
    assert (message.payload, message.qos, message.dup) == (b"a", 0, False)


def test_receive_maximum_and_maximum_packet_size_hold(mqtt, topic):
    reader, writer = mqtt(receive_max=2, size_max=100), mqtt()
    reader.subscribe(topic)
    writer.publish(topic, b"x" * 100)
    send(writer, topic, "abc")
    held = [reader.peek(), reader.peek()]
    reader.subscribe(unique())
    reader.ping()
    assert (letters(held), list(reader.inbox)) == ("ab", [])
    reader.settle(held[0])
    assert letters(reader.receive()) == "c"


def test_a_group_shares_messages_and_its_queue_ends_with_its_last_member(cluster, mqtt, topic):
    leaving, staying = mqtt(), mqtt()
    assert leaving.subscribe(f"$share/g/{topic}", 2) == 1
    send(mqtt(), topic, "ab")
    staying.subscribe(f"$share/g/{topic}")
    assert letters([*leaving.receive(), leaving.peek()]) == "ab"
    leaving.disconnect()
    assert letters(staying.receive()) == "b"
    assert [staying.unsubscribe(f"$share/g/{topic}") for _ in range(2)] == [b"\0", b"\x11"]
    assert f"mqtt.share.g.{topic}" not in queues(cluster)


def test_a_will_is_published_unless_the_client_disconnects_normally(mqtt, topic):
    watcher = mqtt()
    watcher.subscribe(topic)

    def connect(letter, client_id="", **options):
        return mqtt(client_id, will=Message(topic, letter, 1), **options)

    connect(b"-").disconnect()
    connect(b"a").disconnect(0x04)
    replaced = connect(b"b", topic)
    mqtt(topic)
    assert replaced.ending() == 0x8E
    assert connect(b"c", keep_alive=1).ending() == 0x8D
    assert letters(watcher.receive(3)) == "abc"
    connect(b"d").close()
    assert letters(watcher.receive()) == "d"


def test_a_delayed_will_waits_for_its_client_or_the_end_of_the_session(mqtt, topic):
    watcher = mqtt()
    watcher.subscribe(topic)
    will = Message(topic, b"-", 1, properties={"delay": 3600})
    mqtt(topic, will=will, **KEPT).disconnect(0x04)
    mqtt(topic, will=will._replace(payload=b"a", retain=True), **KEPT).disconnect(0x04, session_expiry=1)
    assert letters(watcher.receive()) == "a"
    watcher.subscribe(topic)
    assert watcher.receive()[0].retain


@pytest.mark.parametrize("expiry", [0, 1])
def test_an_ended_session_leaves_nothing(cluster, mqtt, topic, expiry):
    client = mqtt(topic, session_expiry=expiry)
    client.subscribe(topic)
    client.subscribe(f"$share/g/{topic}")
    client.send(Message(unique(), qos=2, id=1))
    client.acked(PUBREC, 1)
    client.disconnect()
    until("the session's end", lambda: not cluster.entries(f"$mqtt/session/{topic}"))
    assert not cluster.entries(f"$mqtt/packets/{topic}")
    assert not [name for name in queues(cluster) if topic in name]
    assert not mqtt(topic, **KEPT).present


def test_deleting_its_key_ends_a_session(cluster, node, mqtt, topic):
    client = mqtt(topic, **KEPT)
    client.subscribe(topic)
    node.cli("kv", "delete", "--prefix", "$m")
    assert f"mqtt.client.{topic}" in queues(cluster)
    node.cli("kv", "delete", "--prefix", f"$mqtt/session/{topic}")
    assert client.ending() == 0x8E
    assert f"mqtt.client.{topic}" not in queues(cluster)


def test_sessions_that_begin_while_others_are_deleted_stay_whole(cluster, node, mqtt, topic):
    def return_once(client_id, client):
        client.ending()
        (client := mqtt(client_id, **KEPT)).subscribe(topic)
        return client

    clients = {f"{topic}-{number}": mqtt(f"{topic}-{number}", **KEPT) for number in range(20)}
    for client in clients.values():
        client.subscribe(topic)
    with ThreadPoolExecutor(len(clients)) as pool:
        returns = pool.map(return_once, clients, clients.values())
        node.cli("kv", "delete", "--prefix", f"$mqtt/session/{topic}")
        returned = list(returns)
    send(mqtt(), topic, "a")
    assert [letters(client.receive()) for client in returned] == ["a"] * len(clients)


def test_an_idle_session_has_a_consumer_only_while_it_needs_one(cluster, mqtt, topic):
    def consumers():
        return stats(cluster, f"mqtt.client.{topic}")["consumers"]

    client = mqtt(topic)
    client.subscribe(topic)
    assert consumers() == 0
    send(client, topic, "a")
    assert (letters(client.receive()), consumers()) == ("a", 1)
    until("the consumer's end", lambda: consumers() == 0)
    send(client, topic, "b", qos=0)
    assert letters(client.receive()) == "b"


def test_a_session_whose_queue_was_deleted_starts_afresh(cluster, mqtt, topic):
    client = mqtt(topic, **KEPT)
    client.subscribe(topic)
    cluster.http("DELETE", f"queues/mqtt.client.{topic}")
    assert client.ending() >= 0x80
    assert not mqtt(topic, **KEPT).present


def test_a_message_from_another_exchange_is_parked_if_no_filter_matches(cluster, mqtt, client, topic):
    mqtt(topic).subscribe(topic)
    queue = f"mqtt.client.{topic}"
    channel = client.channel
    channel.queue_bind(queue, "amq.direct", f"{topic}-other")
    channel.basic_publish("amq.direct", f"{topic}-other", b"a")
    until("a parked message", lambda: stats(cluster, queue)["parked"] == 1)


def test_a_full_queue_refuses_mqtt_5_and_delays_mqtt_3(node, mqtt, topic):
    node.cli("queue", "create", topic, "--topic", topic, "--max-length", "1")
    new, old = mqtt(), mqtt(version=4)
    assert [new.publish(name, b"a") for name in (topic, topic, unique())] == [0, 0x97, 0x10]
    old.send(Message(topic, b"b", 1, id=1))
    old.ping()
    assert node.cli("receive", topic, "--count", "2", "--body") == "a\nb\n"
    old.acked(PUBACK, 1)


def test_a_waiting_publisher_still_receives_and_leaves_at_once(node, mqtt, topic):
    node.cli("queue", "create", topic, "--topic", topic, "--max-length", "1")
    watcher = mqtt()
    watcher.subscribe(f"{topic}/will")
    watcher.publish(topic)
    blocked = mqtt(version=4, will=Message(f"{topic}/will", b"w"))
    blocked.subscribe(f"{topic}/down", 2)
    blocked.send(Message(topic, qos=1, id=9))
    blocked.socket.sendall(packet(SUBSCRIBE, b"\0\x08" + binary("later") + b"\0"))
    send(watcher, f"{topic}/down", "ab", qos=2)
    assert (letters(blocked.receive(2)), list(blocked.inbox)) == ("ab", [])
    blocked.close()
    assert letters(watcher.receive()) == "w"


def test_a_will_waits_for_space_in_its_queue(cluster, node, mqtt, topic):
    node.cli("queue", "create", topic, "--topic", topic, "--max-length", "1")
    client = mqtt(will=Message(topic, b"b"))
    client.publish(topic, b"a")
    client.disconnect(0x04)
    assert node.cli("receive", topic, "--count", "2", "--body") == "a\nb\n"


def test_a_will_that_can_never_fit_one_queue_reaches_the_others(node, mqtt, topic):
    node.cli("queue", "create", topic, "--topic", topic, "--max-bytes", "1KiB")
    watcher = mqtt()
    watcher.subscribe(topic)
    mqtt(will=Message(topic, b"x" * 3000)).close()
    assert len(watcher.receive()[0].payload) == 3000


def test_retained_messages_beyond_the_queues_limit_all_arrive_across_connections(mqtt, topic):
    client, count = mqtt(topic, **KEPT), 1200
    for number in range(1, count + 1):
        client.send(Message(f"{topic}/{number}", b"x" * 60_000, 1, True, id=number))
    client.subscribe(f"{topic}/+")
    client.close()
    assert len({message.topic for message in mqtt(topic, **KEPT).receive(count)}) == count


def test_a_message_that_is_retained_during_a_copy_arrives_once(mqtt, topic):
    client, writer = mqtt(topic, **KEPT), mqtt()
    client.subscribe(topic)
    client.disconnect()
    # This backlog delays the copy.
    for _ in range(17):
        writer.publish(topic, b"x" * 2**20)
    writer.publish(f"{topic}/z", b"z", retain=True)
    client = mqtt(topic, receive_max=1, **KEPT)
    filters = [f"{topic}-{number}" for number in range(110)] + [f"{topic}/+"]
    assert set(client.request(SUBSCRIBE, {}, b"".join(binary(it) + b"\2" for it in filters))) == {2}
    writer.publish(f"{topic}/a", b"a", 2, retain=True)
    assert letters(client.receive(19)[17:]) == "az"


def test_a_deleted_shared_queue_costs_a_member_nothing_else(cluster, mqtt, topic):
    client, writer = mqtt(topic, **KEPT), mqtt()
    client.subscribe(f"{topic}/own")
    client.subscribe(f"$share/g/{topic}")
    client.disconnect()
    send(writer, f"{topic}/own", "a")
    cluster.http("DELETE", f"queues/mqtt.share.g.{topic}")
    client = mqtt(topic, **KEPT)
    send(writer, topic, "b")
    assert sorted(letters(client.receive(2))) == ["a", "b"]


def test_a_native_message_needs_a_subscribed_subject(cluster, node, mqtt, topic):
    client, queue = mqtt(topic), f"mqtt.client.{topic}"
    client.subscribe(f"{topic}/down")
    node.cli("publish", queue, "1")
    node.cli("publish", queue, "2", "--subject", f"{topic}.down", "--delay", "1s")
    assert letters(client.receive()) == "2"
    until("a parked message", lambda: stats(cluster, queue)["parked"] == 1)
    assert queue not in node.cli("export")


def test_another_protocol_cannot_send_what_breaks_a_subscriber(mqtt, client, topic):
    device = mqtt()
    device.subscribe(f"{topic}/+")
    headers = {"note": "a\nb", "mqtt-response-topic": "a/#", "mqtt-retained-for": "x", "CC": [f"{topic}.a\t"]}
    client.channel.basic_publish("amq.topic", "other", b"a", pika.BasicProperties(headers=headers))
    [message] = device.receive()
    assert (message.topic, message.retain) == (f"{topic}/a_", False)
    assert message.properties == {"user": [("CC", "")]}


def test_a_message_beyond_a_limit_is_refused_in_its_turn(mqtt, topic):
    client = mqtt()
    client.subscribe(topic)
    messages = [Message("x" * 256), Message(topic, b"x" * 65_536, retain=True), Message(topic, b"a")]
    for number, message in enumerate(messages, 1):
        client.send(message._replace(qos=1, id=number))
    assert [client.acked(PUBACK, number) for number in (1, 2, 3)] == [0x90, 0x83, 0]
    assert letters(client.receive()) == "a"


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (b"\x30\xff\xff\xff\x7f", 0x95),
        (b"\x36\x00", 0x81),
        (b"\x30\x04\0\x01\n\0", 0x81),
        (b"\x30\x04\0\x01#\0", 0x90),
        (b"\x30\x06\0\0\x03\x23\0\x01", 0x82),
        (b"\x82\x08\0\x01\0\0\x02a#\0", 0x81),
    ],
)
def test_a_bad_packet_ends_the_connection_with_its_code(mqtt, data, code):
    client = mqtt()
    client.socket.sendall(data)
    assert client.ending() == code


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"client_id": "x" * 129}, 0x85),
        ({"version": 4, "clean": False}, 2),
        ({"version": 6}, 1),
        ({"method": "SCRAM-SHA-1"}, 0x8C),
        ({"login": ("missing:ada", "secret")}, 0x87),
    ],
)
def test_a_bad_connect_is_refused_with_its_code(mqtt, options, code):
    with pytest.raises(RefusedError) as refusal:
        mqtt(**options)
    assert refusal.value.code == code


def test_connections_are_listed_and_counted(cluster, node, mqtt, stomp, topic):
    client = mqtt(topic)
    stomp()
    [listed] = cluster.http("GET", f"connections?search={topic}")["connections"]
    assert (listed["protocol"], listed["name"]) == ("mqtt", topic)
    assert b'gateway_connections{protocol="stomp"} 0' not in node.request("GET", "/metrics")[1]
    client.disconnect()
    until(
        "the end of the connection", lambda: not cluster.http("GET", f"connections?search={topic}")["total"]
    )
