"""TLS, SASL and permissions."""

import time
from contextlib import suppress
from ssl import SSLError

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import (
    AdminClient,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialDeletion,
    UserScramCredentialUpsertion,
)
from conformance.harness.common import PATIENCE, until

from harness.broker import unique

from .clients import consumer, create, read_all, refusal, result, send, take, values, write
from .secured import PASSWORD, running
from .wire import Code, Link, Transaction, batch, records, settled

ALL_GROUPS = ("consume", "kafka/group/*", "--key")


def assert_login_fails(settings):
    errors = []
    producer = Producer(settings | {"error_cb": errors.append, "log_level": 0})

    def has_failed():
        producer.poll(0.05)
        return KafkaError._AUTHENTICATION in [it.code() for it in errors]

    until("a failed login", has_failed)


def round_trip(settings, topic):
    value = unique().encode()
    write(settings, topic, [value])
    assert values(read_all(settings, topic))[-1] == value


def test_requests_need_tls_and_a_login(secured):
    topic = secured.topic()
    requests = (
        lambda link: link.metadata(),
        lambda link: link.produce(topic, batch(b"x")),
        lambda link: link.fetch(topic),
        lambda link: link.call("FindCoordinator", 1, key="g"),
        lambda link: link.call("DeleteTopics", 4, topic_names=[topic]),
    )
    for node in secured.nodes:
        with Link(node.address) as plain, pytest.raises(ConnectionError):
            plain.call("ApiVersions", 0)
        for request in requests:
            with Link(node.address, secured.tls) as link:
                assert link.call("ApiVersions", 0).api_keys
                assert link.call("SaslHandshake", 1, mechanism="PLAIN").error_code == Code.NONE
                with pytest.raises(ConnectionError):
                    request(link)
    with secured.leader_link(topic, secured.admin) as link:
        assert records(link.fetch(topic)) == []


def test_every_node_refuses_wrong_credentials(secured):
    user = secured.user(("publish", "*"), has_password=True)
    for node in secured.nodes:
        for name, secret in (
            (user.name, "wrong password"),
            ("nobody", PASSWORD),
            (user.name, user.token[:-4]),
        ):
            with Link(node.address, secured.tls) as link:
                assert link.login(name, secret).error_code == Code.SASL_AUTHENTICATION_FAILED
                with pytest.raises(OSError):  # noqa: PT011
                    link.metadata()
        with Link(node.address, secured.tls) as link:
            assert link.login(user.name, PASSWORD).error_code == Code.NONE
    with Link(secured.nodes[0].address, secured.tls) as link:
        answer = link.call("SaslHandshake", 1, mechanism="GSSAPI")
        assert answer.error_code == Code.UNSUPPORTED_SASL_MECHANISM
        assert "PLAIN" in answer.mechanisms


def test_plain_takes_a_password_or_a_token(secured):
    topic = secured.topic()
    user = secured.user(("publish,consume", topic), ALL_GROUPS, has_password=True)
    round_trip(secured.sasl(user.name, PASSWORD), topic)
    round_trip(secured.sasl(user.name, user.token), topic)
    assert_login_fails(secured.sasl(user.name, "wrong password"))


def test_oauthbearer_takes_a_token(secured):
    def bearing(token):
        own = {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (token, time.time() + 3600)}
        return secured.settings({"security.protocol": "SASL_SSL"} | own)

    topic = secured.topic()
    user = secured.user(("publish,consume", topic), ALL_GROUPS)
    round_trip(bearing(user.token), topic)
    assert_login_fails(bearing(user.token[:-4]))


@pytest.mark.parametrize("bits", [256, 512])
def test_scram_takes_credentials_that_an_administrator_has_set(secured, bits):
    topic, admin = secured.topic(), AdminClient(secured.sasl(*secured.admin))
    user, other = secured.user(("publish,consume", topic), ALL_GROUPS), secured.user(("publish", topic))
    mechanism, name = ScramMechanism[f"SCRAM_SHA_{bits}"], f"SCRAM-SHA-{bits}"
    change = [UserScramCredentialUpsertion(user.name, ScramCredentialInfo(mechanism, 4096), b"for scram")]
    scram, stranger = secured.sasl(user.name, "for scram", name), AdminClient(secured.sasl(*other))

    denied = refusal(result, stranger.alter_user_scram_credentials(change))
    assert denied == KafkaError.CLUSTER_AUTHORIZATION_FAILED
    assert_login_fails(scram)

    result(admin.alter_user_scram_credentials(change))
    [info] = result(admin.describe_user_scram_credentials([user.name])).scram_credential_infos
    assert (info.mechanism, info.iterations) == (mechanism, 4096)
    round_trip(scram, topic)
    assert_login_fails(secured.sasl(user.name, PASSWORD, name))

    result(admin.alter_user_scram_credentials([UserScramCredentialDeletion(user.name, mechanism)]))
    assert_login_fails(scram)


def test_a_client_certificate_names_the_user():
    with running(1, requires_certificates=True) as cluster:

        def presenting(name):
            certificate, key = (str(cluster.home / f"{name}.{kind}") for kind in ("crt", "key"))
            own = {"ssl.certificate.location": certificate, "ssl.key.location": key}
            return cluster.settings({"security.protocol": "SSL"} | own)

        allowed, other = create(presenting("admin")), create(presenting("admin"))
        user = cluster.user(("publish,consume", allowed), ALL_GROUPS)
        cluster.issue(user.name)
        round_trip(presenting(user.name), allowed)
        assert refusal(write, presenting(user.name), other, [b"x"]) == KafkaError.TOPIC_AUTHORIZATION_FAILED
        with pytest.raises(OSError), Link(cluster.nodes[0].address, cluster.tls) as link:  # noqa: PT011
            link.login(*cluster.admin)


def test_a_prefix_of_the_name_chooses_the_namespace(secured):
    topic, namespace = secured.topic(), unique("n")
    secured.cli("namespace", "create", namespace)
    user = secured.user(("admin", "*", "--namespace", namespace), has_password=True)
    inside = secured.sasl(f"{namespace}:{user.name}", PASSWORD)
    write(inside, create(inside, name=topic), [b"inside"])
    assert secured.cli("read", topic, "--body", "--namespace", namespace) == "inside\n"
    assert secured.cli("read", topic, "--body") == ""
    with Link(secured.nodes[0].address, secured.tls) as link:
        # Without the prefix it is in `default`, where it has no permission.
        is_refused = link.login(*user).error_code == Code.SASL_AUTHENTICATION_FAILED
        assert is_refused or link.metadata(topic).topics[0].error_code == Code.TOPIC_AUTHORIZATION_FAILED


def test_topics_need_grants_on_their_queues(secured):
    topic, hidden, denied = secured.topic(), secured.topic(), Code.TOPIC_AUTHORIZATION_FAILED
    writer, reader = secured.user(("publish", topic)), secured.user(("consume", topic))
    with secured.leader_link(topic, writer) as link:
        assert link.produce(topic, batch(b"allowed")) == (Code.NONE, 0)
        assert link.fetch(topic).error_code == denied
        assert link.produce(hidden, batch(b"x")) == (denied, -1)
        assert [it.name for it in link.metadata().topics] == [topic]
        # A denial does not reveal whether the topic exists.
        assert [it.error_code for it in link.metadata(hidden, "missing").topics] == [denied] * 2
        assert link.produce("missing", batch(b"x")) == (denied, -1)
        assert [link.fetch(it).error_code for it in (hidden, "missing")] == [denied] * 2
        assert [link.offset_at(it, -1).error_code for it in (hidden, "missing")] == [denied] * 2
    with secured.leader_link(topic, reader) as link:
        assert link.produce(topic, batch(b"x")) == (denied, -1)
        assert records(link.fetch(topic)) == [(0, b"allowed")]
        secured.cli("grant", "remove", reader.name, "consume", topic)
        secured.cli("grant", "add", reader.name, "consume", hidden)
        assert link.fetch(topic).error_code == denied


def test_administration_needs_manage(secured):
    topic, denied = secured.topic(), Code.TOPIC_AUTHORIZATION_FAILED
    user = secured.user(("publish,consume", "*"))
    with secured.leader_link(topic, user) as link:

        def attempts():
            new = [{"name": f"{topic}-new", "num_partitions": 1, "replication_factor": -1}]
            trimmed = [{"name": topic, "partitions": [{"offset": 1}]}]
            configs = [{"name": "retention.ms", "value": "100000"}]
            changed = [{"resource_type": 2, "resource_name": topic, "configs": configs}]
            answers = (
                link.call("CreateTopics", 4, topics=new, timeout_ms=30_000).topics,
                link.call("DeleteRecords", 1, topics=trimmed, timeout_ms=30_000).topics[0].partitions,
                link.call("AlterConfigs", 1, resources=changed).responses,
                link.call("DeleteTopics", 4, topic_names=[topic], timeout_ms=30_000).responses,
            )
            return [it.error_code for [it] in answers]

        assert link.produce(topic, batch(b"x")) == (Code.NONE, 0)
        assert attempts() == [denied] * 4
        [asked] = link.call("Metadata", 9, topics=[{"name": unique()}], allow_auto_topic_creation=True).topics
        assert asked.error_code != Code.NONE
        assert asked.name not in secured.cli("queue", "list")
        secured.cli("grant", "add", user.name, "manage", f"{topic}*")
        assert attempts() == [Code.NONE] * 4


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_group_needs_a_grant_on_its_key(secured, protocol):
    topic, hidden, own, other = secured.topic(), secured.topic(), unique(), unique()
    user = secured.user(("publish,consume", topic), ("consume", f"kafka/group/{own}", "--key"))
    settings, more = secured.sasl(*user), {"group.protocol": protocol}
    write(settings, topic, [b"x"])
    with consumer(settings, other, more) as reader:
        reader.subscribe([topic])
        # With KIP-848, librdkafka wraps the code in a fatal error.
        assert "Group authorization failed" in until("the denial", lambda: reader.poll(0.05)).error().str()
    with consumer(settings, own, more) as reader:
        reader.subscribe([topic])
        assert values(take(reader, 1)) == [b"x"]
    with secured.leader_link(topic, secured.admin) as link:
        assert settled(lambda: link.commit(other, topic, 1)) == Code.NONE
    with secured.leader_link(topic, user) as link:
        assert link.committed(own, topic) == (Code.NONE, 1)
        assert link.committed(other, topic) == (Code.GROUP_AUTHORIZATION_FAILED, -1)
        assert link.commit(other, topic, 0) == Code.GROUP_AUTHORIZATION_FAILED
        assert link.commit(own, hidden, 0) == Code.TOPIC_AUTHORIZATION_FAILED
        assert [it.group_id for it in link.call("ListGroups", 2).groups] == [own]


def test_a_transactional_id_needs_a_grant_on_its_key(secured):
    topic, own, other = secured.topic(), unique(), unique()
    user = secured.user(("publish", topic), ("publish", f"kafka/transaction/{own}", "--key"))
    producer = Producer(secured.sasl(*user) | {"transactional.id": own})
    producer.init_transactions(PATIENCE)
    producer.begin_transaction()
    send(producer, topic, [{"value": b"own"}])
    producer.commit_transaction(PATIENCE)
    with secured.leader_link(topic, secured.admin) as admin, secured.leader_link(topic, user) as link:
        foreign, denied = Transaction(admin, other, topic), Code.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        foreign.begin()
        foreign.link = link
        assert link.init(other).error_code == denied
        assert foreign.end(False) == denied
        assert foreign.produce(b"foreign") == (denied, -1)
        foreign.link = admin
        assert foreign.end(True) == Code.NONE
        assert records(admin.fetch(topic, committed=True)) == [(0, b"own")]


def test_another_user_cannot_take_the_sequence_numbers_of_a_producer(secured):
    topic = secured.topic()
    user = secured.user(("publish", topic))
    with secured.leader_link(topic, secured.admin) as owner, secured.leader_link(topic, user) as other:
        by = owner.producer()
        assert other.produce(topic, batch(b"foreign", by=by, sequence=0)) == (Code.NONE, 0)
        assert other.produce(topic, batch(b"fencing", by=(by[0], by[1] + 1), sequence=0)) == (Code.NONE, 1)
        for _ in range(2):
            assert owner.produce(topic, batch(b"own", by=by, sequence=0)) == (Code.NONE, 2)
        assert records(owner.fetch(topic, 2)) == [(2, b"own")]


def test_a_batch_cannot_join_the_transaction_of_another_transactional_id(secured):
    topic, own = secured.topic(), unique()
    user = secured.user(("publish", topic), ("publish", f"kafka/transaction/{own}", "--key"))
    with secured.leader_link(topic, secured.admin) as admin, secured.leader_link(topic, user) as link:
        victim = Transaction(admin, unique(), topic)
        victim.begin()
        data = batch(b"foreign", by=victim.by, sequence=0, transactional=True)
        assert link.produce(topic, data, transactional_id=own) == (Code.INVALID_TXN_STATE, -1)
        assert victim.produce(b"own") == (Code.NONE, 0)
        assert victim.end(True) == Code.NONE
        assert records(admin.fetch(topic, committed=True)) == [(0, b"own")]


def test_the_connection_of_a_deleted_user_stops_working(secured):
    topic = secured.topic()
    user = secured.user(("publish,consume", topic))
    with secured.leader_link(topic, user) as link, secured.leader_link(topic, user) as waiting:
        assert link.produce(topic, batch(b"before")) == (Code.NONE, 0)
        assert records(waiting.fetch(topic)) == [(0, b"before")]
        waiting.send_fetch(topic, 1, wait_ms=20_000)
        secured.cli("user", "delete", user.name)
        # Requests are refused until the connection closes.
        with suppress(ConnectionError, SSLError):
            assert link.produce(topic, batch(b"refused")) == (Code.TOPIC_AUTHORIZATION_FAILED, -1)
            assert link.fetch(topic).error_code == Code.TOPIC_AUTHORIZATION_FAILED
        with secured.leader_link(topic, secured.admin) as admin:
            assert admin.produce(topic, batch(b"after")) == (Code.NONE, 1)
        with suppress(ConnectionError, SSLError):
            assert not waiting.fetched().records, "a fetch that was waiting got a later record"
        for closed in (link, waiting):
            with pytest.raises((ConnectionError, SSLError)):
                closed.read(1)
    assert_login_fails(secured.sasl(*user))
