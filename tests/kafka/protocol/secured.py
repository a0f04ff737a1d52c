"""A cluster with TLS and users."""

import ssl
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from conformance.harness.cluster import started
from conformance.harness.common import until

from harness.broker import Broker, listens, output, quorate, unique

from .clients import create
from .wire import Code, Link

PASSWORD = "correct horse"


class User(NamedTuple):
    name: str
    token: str


class Secured:
    def __init__(self, nodes, home, requires_certificates):
        self.nodes, self.home, self.ca = nodes, home, str(home / "ca.crt")
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.options = ["--endpoint", ",".join(f"https://{it.client}" for it in nodes), "--ca-cert", self.ca]
        if requires_certificates:
            certificate, key = self.issue("admin")
            self.options += ["--client-cert", certificate, "--client-key", key]
        until("a leader", lambda: quorate("queue", "list", *self.options).returncode == 0)
        until("the Kafka ports", lambda: all(listens(it.port) for it in nodes))
        (home / "password").touch(0o600)
        (home / "password").write_text(PASSWORD)
        self.cli("user", "create", "admin", "--admin", "--token", "first", "--to", home / "token")
        self.options += ["--token-file", home / "token"]
        self.admin = User("admin", (home / "token").read_text().strip())

    def cli(self, *arguments):
        return output(quorate(*arguments, *self.options))

    def issue(self, name):
        output(quorate("tls", "issue", name, "--client", "--dir", self.home))
        return str(self.home / f"{name}.crt"), str(self.home / f"{name}.key")

    def user(self, *grants, has_password=False):
        """Each grant is the arguments of `quorate grant add` after the user."""
        name = unique("u")
        password = ["--new-password", self.home / "password"] if has_password else []
        self.cli("user", "create", name, "--token", "first", "--to", self.home / name, *password)
        for grant in grants:
            self.cli("grant", "add", name, *grant)
        return User(name, (self.home / name).read_text().strip())

    def settings(self, more):
        return {
            "bootstrap.servers": ",".join(it.address for it in self.nodes),
            "ssl.ca.location": self.ca,
        } | more

    def sasl(self, name, password, mechanism="PLAIN"):
        own = {"sasl.mechanism": mechanism, "sasl.username": name, "sasl.password": password}
        return self.settings({"security.protocol": "SASL_SSL"} | own)

    def topic(self):
        return create(self.sasl(*self.admin))

    def leader_link(self, topic, user):
        """Logs in at the leader of partition 0. With one shard, it is the coordinator too."""

        def look():
            with suppress(ConnectionError), Link(self.nodes[0].address, self.tls) as link:
                assert link.login(*self.admin).error_code == Code.NONE
                answer = link.metadata(topic)
                leaders = [it.leader_id for it in answer.topics[0].partitions[:1]]
                return [f"{it.host}:{it.port}" for it in answer.brokers if it.node_id in leaders]

        link = Link(until("the partition's leader", look)[0], self.tls)
        assert link.login(*user).error_code == Code.NONE
        return link


@contextmanager
def running(size, requires_certificates=False):
    with tempfile.TemporaryDirectory(prefix="quorate-tls-") as directory:
        tls = Path(directory)
        output(quorate("tls", "init", "--dir", tls))

        def node(home, name):
            output(quorate("tls", "issue", name, "--host", "localhost,127.0.0.1", "--dir", tls))
            flags = ["--tls-cert", tls / f"{name}.crt", "--tls-key", tls / f"{name}.key"]
            flags += ["--tls-peer-ca", tls / "ca.crt"]
            flags += ["--tls-client-ca", tls / "ca.crt"] if requires_certificates else []
            return Broker(home, name, flags)

        with started(size, node) as nodes:
            yield Secured(nodes, tls, requires_certificates)
