"""Logins, permissions, virtual hosts and TLS."""

import json
import ssl
from contextlib import closing, suppress

import pika
import pytest
from conformance.harness.common import b64, until
from pika.exceptions import AMQPConnectionError, AMQPError, NackError
from pika.spec import Connection

from harness.broker import output, running, running_with_tls
from harness.client import Client, refused, unique

PASSWORD = "correct horse"
REPLY_TO = "amq.rabbitmq.reply-to"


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


def grant(pattern, *permissions, namespace="default"):
    return {"namespace": namespace, "pattern": pattern, "permissions": permissions}


def user(cluster, *permissions, pattern="own.*", namespace="default", also=()):
    grants = [grant(pattern, *permissions, namespace=namespace), *also]
    cluster.http("PUT", f"users/{(name := unique())}", {"grants": grants})
    return name, token(cluster, name)


def request(node, secret, method, path, body=None):
    data, headers = body and json.dumps(body), {"Authorization": f"Bearer {secret}"}
    status, answer = until(path, lambda: node.request(method, path, data, headers))
    return status, answer.decode()


@pytest.fixture(scope="module")
def with_users():
    with running(1) as cluster:
        with closing(Client(cluster.nodes[0].port)) as guest:
            for name in ("own.a", "other.a"):
                guest.channel.exchange_declare(guest.queue(name), "fanout")
        cluster.http(
            "PUT", "users/ada", {"password": PASSWORD, "grants": [grant("*", "admin", namespace="*")]}
        )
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

    @pytest.fixture
    def admin(self, cluster):
        return user(cluster, "admin", pattern="*", namespace="*")

    @pytest.fixture
    def cli(self, node, tmp_path):
        """Returns the output and the warnings."""

        def run(login, *arguments):
            (file := tmp_path / "token").touch(0o600)
            file.write_text(login[1])
            done = node.run(*arguments, "--token-file", file)
            return output(done) + done.stderr

        return run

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

    def test_publishers_count_against_their_namespace_and_end_with_their_user(self, cluster, admin, connect):
        def attempt():
            with suppress(AMQPConnectionError):
                return connect(*admin, virtual_host="small")

        cluster.http("PUT", "namespaces/small", {"connections": 2})
        login = user(cluster, "publish", namespace="small")
        idle = [connect(*login, virtual_host="small") for _ in range(2)]
        with pytest.raises(AMQPConnectionError, match="530"):
            connect(*login, virtual_host="small")
        cluster.http("DELETE", f"users/{login[0]}")
        for client in idle:
            with pytest.raises(AMQPConnectionError, match="320"):
                client.wait([])
        until("a free connection", attempt)

    def test_only_the_caller_gets_its_direct_replies(self, cluster, node, admin, connect):
        replies = [grant(f"{REPLY_TO}.*", "manage", "consume")]
        anna, (_, boris) = (user(cluster, "publish", also=replies) for _ in range(2))
        server, caller = connect(*admin), connect(*anna)
        inbox = caller.consume(REPLY_TO, auto_ack=True)
        caller.publish(queue := server.queue(unique("own")), "a", reply_to=REPLY_TO)
        address = server.get(queue).properties.reply_to
        assert request(node, boris, "POST", f"/v1/queues/{address}/receive", {"wait_ms": 1})[0] == 403
        assert address not in request(node, boris, "GET", "/v1/queues")[1]
        server.publish(address, "b")
        assert caller.wait(inbox)[0].body == "b"

    def test_http_cannot_claim_another_user_id(self, cluster, node, admin, connect):
        client, (name, secret) = connect(*admin), user(cluster, "publish")
        queue = client.queue(unique("own"))
        for claimed, seen in [("ada", None), (name, name)]:
            properties = b64(b"".join(pika.BasicProperties(user_id=claimed).encode()))
            message = {"body": "a", "headers": {"amqp-properties_base64": properties}}
            body = {"publish": [{"queue": queue, "message": message}]}
            assert request(node, secret, "POST", "/v1/transact", body)[0] == 200
            assert client.get(queue).properties.user_id == seen

    def test_a_binding_stops_without_a_grant_on_its_queue_and_is_shown(self, cluster, admin, connect, cli):
        def warnings():
            shown = cli(admin, "exchange", "show", exchange), cli(admin, "queue", "show", queue)
            return ["stopped" in it for it in shown]

        root = connect(*admin)
        on_queue, exchange = grant(queue := root.queue(), "manage"), unique("own")
        owner = connect(*(login := user(cluster, "manage", "publish", "consume", also=[on_queue])))
        owner.channel.exchange_declare(exchange, "fanout")
        owner.channel.queue_bind(queue, exchange)
        owner.publish("", "a", exchange)
        assert warnings() == [False, False]
        cluster.http("PATCH", f"users/{login[0]}", {"revoke": [on_queue]})
        with pytest.raises(NackError):
            owner.publish("", "b", exchange)
        assert warnings() == [True, True]
        root.channel.queue_bind(queue, exchange)
        owner.publish("", "c", exchange)
        assert (warnings(), root.drain(queue)) == ([False, False], "ac")

    @pytest.mark.parametrize("heir", ["successor", "administrator"])
    def test_topology_outlives_its_first_user(self, cluster, admin, connect, cli, heir):
        def declare(client):
            client.channel.exchange_declare(inner, "fanout")
            client.channel.exchange_declare(outer, "direct", arguments={"alternate-exchange": inner})
            client.queue(dead)
            client.channel.queue_bind(
                client.queue(work, dead_letter_exchange="", dead_letter_routing_key=dead), inner
            )

        outer, inner, work, dead = (unique("own") for _ in range(4))
        old, new = (user(cluster, "manage", "publish", "consume") for _ in range(2))
        declare(connect(*old))
        client = connect(*new)
        if heir == "successor":
            declare(client)
            cluster.http(
                "PATCH", f"users/{old[0]}", {"revoke": [grant("own.*", "manage", "publish", "consume")]}
            )
        else:
            assert "You now own" in cli(admin, "user", "delete", old[0])
        client.publish("", "a", outer)
        client.reject(work)
        assert client.next(dead).body == "a"

    def test_only_an_administrator_stores_policies(self, cluster, admin, connect, cli, tmp_path):
        login, prefix = user(cluster, "manage", "publish", "consume"), unique("own")
        client = connect(*login)
        queues = [client.queue(f"{prefix}.existing"), f"{prefix}.imported"]
        policy = {"name": prefix, "pattern": prefix, "definition": {"max-length": 1}}
        definitions = {"policies": [policy], "queues": [{"name": queues[1], "durable": True}]}
        (file := tmp_path / "definitions.json").write_text(json.dumps(definitions))
        assert "needs the admin permission" in cli(login, "amqp", "import", file)
        assert prefix not in cli(admin, "amqp", "policies")
        for queue in queues:
            client.publish(queue, "ab")
        assert [client.drain(queue) for queue in queues] == ["ab", "b"]

    def test_the_management_api_shows_only_granted_queues(self, cluster, node):
        def get(path, password=PASSWORD):
            headers = {"Authorization": "Basic " + b64(f"{name}:{password}")}
            return until(path, lambda: node.request("GET", f"/api/{path}", None, headers))

        body = {"password": PASSWORD, "grants": [grant("own.a", "consume")]}
        cluster.http("PUT", f"users/{(name := unique())}", body)
        for path in ("queues", "queues/%2F"):
            assert [it["name"] for it in json.loads(get(path)[1])] == ["own.a"]
        assert json.loads(get("overview")[1])["object_totals"]["queues"] == 1
        assert [get(f"queues/%2F/{queue}")[0] for queue in ("own.a", "other.a")] == [200, 403]
        assert (get("overview", "wrong horse")[0], node.request("GET", "/api/overview")[0]) == (401, 401)
