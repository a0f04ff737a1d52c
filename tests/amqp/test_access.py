"""Logins, permissions, virtual hosts and TLS."""

import ssl
from contextlib import closing

import pika
import pytest
from conformance.harness.common import b64, until
from pika.exceptions import AMQPConnectionError, AMQPError
from pika.spec import Connection

from harness.broker import running, running_with_tls
from harness.client import Client, refused, unique

PASSWORD = "correct horse"


@pytest.mark.parametrize("response", [b"\0guest\0wrong", b"\0other\0guest"])
def test_without_users_only_the_guest_logs_in(wire, response):
    wire.login("PLAIN", response)
    assert wire.expect(Connection.Close).reply_code == 403


@pytest.mark.parametrize(("password", "reply"), [(b"guest", Connection.Tune), (b"wrong", Connection.Close)])
def test_amqplain(wire, password, reply):
    wire.login("AMQPLAIN", b"\x05LOGINS\0\0\0\x05guest\x08PASSWORDS\0\0\0\x05" + password)
    assert "AMQPLAIN" in str(wire.start.mechanisms)
    wire.expect(reply)


def test_a_virtual_host_is_a_namespace(node, client, connect):
    with pytest.raises(AMQPConnectionError, match="530"):
        connect(virtual_host="shop")
    node.cli("namespace", "create", "shop")
    shop = connect(virtual_host="shop")
    queue = shop.bound("amq.fanout")
    client.publish("", "a", "amq.fanout")
    shop.publish("", "b", "amq.fanout")
    assert not client.exists(queue)
    assert node.cli("receive", queue, "--namespace", "shop", "--count", "1", "--body") == "b\n"


def test_a_node_with_tls_speaks_only_tls():
    with running_with_tls() as (node, ca):
        options = pika.SSLOptions(ssl.create_default_context(cafile=ca), "127.0.0.1")
        with closing(Client(node.port, ssl_options=options)) as client:
            client.publish(queue := client.queue(), "a")
            assert client.drain(queue) == "a"
        with pytest.raises(AMQPConnectionError):
            Client(node.port)


def token(cluster, user, name="test"):
    return cluster.http("POST", f"users/{user}/tokens", {"name": name})["token"]


def user(cluster, *permissions, pattern="own.*"):
    grant = {"namespace": "default", "pattern": pattern, "permissions": permissions}
    cluster.http("PUT", f"users/{(name := unique())}", {"grants": [grant]})
    return name, token(cluster, name)


@pytest.fixture(scope="module")
def with_users():
    with running(1) as cluster:
        with closing(Client(cluster.nodes[0].port)) as guest:
            for name in ("own.a", "other.a"):
                guest.channel.exchange_declare(guest.queue(name), "fanout")
        grant = {"namespace": "*", "pattern": "*", "permissions": ["admin"]}
        cluster.http("PUT", "users/ada", {"password": PASSWORD, "grants": [grant]})
        cluster.headers = {"Authorization": "Basic " + b64(f"ada:{PASSWORD}")}
        cluster.headers = {"Authorization": "Bearer " + token(cluster, "ada")}
        yield cluster


USES = {
    "declare a queue": lambda it, name: it.queue(unique(name)),
    "declare an exchange": lambda it, name: it.channel.exchange_declare(unique(name)),
    "publish to a queue": lambda it, name: it.publish(name, "a"),
    "publish to an exchange": lambda it, name: it.publish("", "a", name),
    "copy to a queue": lambda it, name: it.publish("own.a", "a", headers={"CC": [name]}),
    "get": lambda it, name: it.get(name),
    "consume": lambda it, name: it.consume(name),
    "purge": lambda it, name: it.channel.queue_purge(name),
    "bind from": lambda it, name: it.channel.queue_bind("own.a", name),
    "bind to": lambda it, name: it.channel.queue_bind(name, "own.a"),
    "dead-letter to an exchange": lambda it, name: it.queue(unique("own"), dead_letter_exchange=name),
    "dead-letter to a queue": lambda it, name: it.queue(
        unique("own"), dead_letter_exchange="", dead_letter_routing_key=name
    ),
    "alternate": lambda it, name: it.channel.exchange_declare(
        unique("own"), arguments={"alternate-exchange": name}
    ),
}


class TestUsers:
    @pytest.fixture
    def cluster(self, with_users):
        return with_users

    def test_a_password_is_checked(self, connect):
        ada = connect("ada", PASSWORD)
        ada.publish(ada.queue(), "a", user_id="ada")
        for login in [("ada", "wrong horse"), ("guest", "guest")]:
            with pytest.raises(AMQPConnectionError, match=r"403.*ACCESS_REFUSED"):
                connect(*login)

    def test_a_token_cannot_claim_another_user_id(self, cluster, connect):
        _, secret = user(cluster, "publish")
        with pytest.raises(AMQPError, match=r"ACCESS_REFUSED|user_id"):
            connect("ada", secret).publish("own.a", "a", user_id="ada")

    @pytest.mark.parametrize("use", USES)
    def test_a_grant_covers_only_its_names(self, cluster, connect, use):
        client = connect(*user(cluster, "manage", "publish", "consume"))
        USES[use](client, "own.a")
        with refused(403, "ACCESS_REFUSED"):
            USES[use](client, "other.a")

    def test_a_publisher_cannot_consume(self, cluster, connect):
        client = connect(*user(cluster, "publish"))
        client.publish("own.a", "a")
        with refused(403):
            client.get("own.a")

    def test_a_revoked_token_stops_a_connection_unless_it_has_a_new_secret(self, cluster, connect):
        name, secret = user(cluster, "publish")
        stale, renewed = connect(name, secret), connect(name, secret)
        renewed.publish("own.a", "a")
        renewed.connection.update_secret(token(cluster, name, "second"), "rotation")
        cluster.http("DELETE", f"users/{name}/tokens/test")
        with pytest.raises(AMQPError):
            until("the refusal", lambda: stale.publish("own.a", "a"))
        renewed.publish("own.a", "a")
