"""Creating the tables, connecting, and the ordinary mistakes."""

import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from conformance.harness.common import until

from harness.commands import Commands
from harness.postgres import PASSWORD, free_port, running
from quorate.testing import Cluster


@pytest.fixture
def role(database):
    """A role with the privileges that the manual lists for a relay."""
    name = f"relay_{uuid.uuid4().hex}"
    database.sql(f"""
        CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}';
        GRANT SELECT, UPDATE, DELETE ON quorate_outbox TO {name};
        GRANT SELECT, INSERT, UPDATE, DELETE ON quorate_outbox_relay, quorate_outbox_locked TO {name}""")
    return name


def test_the_printed_sql_is_what_init_runs(commands, postgres):
    database = postgres.create_database()
    printed = commands.run("outbox", "init", "--print")
    assert not set(printed) & set("\\%`"), "it must survive being pasted into a string"
    for _ in range(2):
        database.sql(printed)
    database.sql("DROP TRIGGER quorate_outbox_notify ON quorate_outbox")
    with database.connect() as open_transaction:
        open_transaction.execute("INSERT INTO quorate_outbox (queue) VALUES ('q')")
        answer = commands.run("outbox", "init", "--postgres", database.url, "-o", "json")
    assert json.loads(answer) == {"created": False}
    assert json.loads(commands.run("outbox", "init", "--print", "-o", "json")) == {"sql": printed}


def test_several_inits_may_race(commands, postgres):
    url = postgres.create_database().url
    with ThreadPoolExecutor(6) as threads:
        printed = threads.map(lambda _: commands.run("outbox", "init", "--postgres", url), range(6))
    assert "created quorate_outbox\n" in list(printed)


def test_another_table_with_the_name_is_not_accepted(commands, postgres):
    database = postgres.create_database()
    database.sql("CREATE TABLE quorate_outbox (id int)")
    assert "init --print" in commands.attempt("outbox", "init", "--postgres", database.url).stderr


@pytest.mark.parametrize("source", ["url", "variables", "file", "pgpass"])
def test_the_password_has_several_sources(commands, database, role, source):
    commands.create("orders")
    database.insert("orders", body="1")
    place = f"127.0.0.1:{database.port}/{database.name}"
    url, options, variables = f"postgres://{role}@{place}", [], {}
    if source == "url":
        url = f"postgres://{role}:{PASSWORD.replace(' ', '%20')}@{place}"
    elif source == "variables":
        url = f"dbname={database.name}"
        variables = {
            "PGHOST": "127.0.0.1",
            "PGPORT": str(database.port),
            "PGUSER": role,
            "PGPASSWORD": PASSWORD,
        }
    elif source == "file":
        options = ["--postgres-password-file", commands.file("password", f"\ufeff{PASSWORD}\r\n")]
    else:
        commands.file(".pgpass", f"\ufeffother:*:*:*:no\r\n127.0.0.1:*:*:{role}:{PASSWORD}\r\n")
    relay = commands.outbox(url, *options, **variables)
    database.await_rows(0)
    relay.stop()
    assert "s3cret" not in relay.log()


def test_mistakes_end_the_relay_with_their_cause(commands, postgres, database, role):
    server = f"127.0.0.1:{database.port}"
    pairs = f"host=127.0.0.1 port={database.port} dbname={database.name}"
    database.sql("ALTER TABLE quorate_outbox ENABLE ROW LEVEL SECURITY")
    for arguments, cause in [
        ([f"--postgres=postgres://{role}:wrong-s3cret@{server}/{database.name}"], "authentication failed"),
        ([f"--postgres=postgres://{role}@{server}/{database.name}"], "password missing"),
        ([f"--postgres=postgres://postgres:s3cret@{server}/nothing"], "does not exist"),
        ([f"--postgres={postgres.admin.url}"], "quorate outbox init"),
        ([f"--postgres={database.url}?sslmode=require"], "does not support TLS"),
        ([f"--postgres={database.url}?sslmode=on"], "sslmode must be"),
        ([f"--postgres={database.url}", "--namespace=nothing"], "UNKNOWN_NAMESPACE"),
        ([f"postgres://postgres:s3cret@{server}/x"], "--postgres"),
        (["--postgres", "host=h", "password=s3cret"], "in quotes"),
        ([f"--postgres=user={role} password='{PASSWORD}' {pairs}"], "row security"),
        ([], "no database is given"),
    ]:
        done = commands.attempt("outbox", "run", *arguments)
        assert done.returncode in (1, 2)
        assert cause in done.stderr
        assert "s3cret" not in done.stdout + done.stderr


def test_a_relay_waits_for_a_database_that_is_down(commands):
    relay = commands.outbox(f"postgres://postgres:s3cret@127.0.0.1:{free_port()}/shop")
    relay.await_log("Connection refused")
    status, text = relay.get("/readyz")
    assert (status, relay.get("/livez")[0]) == (503, 200)
    assert "Connection refused" in text
    relay.stop()
    assert "s3cret" not in relay.log()


def test_an_outbox_moves_to_another_namespace_only_after_a_clean_stop(commands, cluster, database, relay):
    other = f"--namespace={cluster.create_namespace()}"
    done = commands.attempt("outbox", "run", "--postgres", database.url, other)
    assert "is relayed to the namespace" in done.stderr
    relay.stop()
    commands.outbox(database.url, other).await_log("relaying")


def test_a_relay_needs_only_the_listed_grants(database, tmp_path):
    with Cluster() as cluster, Commands(cluster.endpoints, "default", tmp_path) as commands:
        commands.create("orders")
        commands.create("secret")
        admin, token = (str(tmp_path / name) for name in ("admin.token", "relay.token"))
        commands.run("user", "create", "ada", "--admin", "--token=t", f"--to={admin}")
        commands.environment["QUORATE_TOKEN_FILE"] = admin
        commands.run("user", "create", "relay", "--token=t", f"--to={token}")
        commands.run("grant", "add", "relay", "publish", "orders")
        done = commands.attempt("outbox", "run", "--postgres", database.url, QUORATE_TOKEN_FILE=token)
        assert "PERMISSION_DENIED" in done.stderr
        commands.run("grant", "add", "relay", "publish,peek", "outbox/*", "--key")
        database.insert("secret", body="1")
        database.insert("orders", body="2")
        commands.outbox(database.url, QUORATE_TOKEN_FILE=token)
        database.await_rows(1)
        assert "PERMISSION_DENIED" in until("the error", lambda: database.errors()[0])


def test_tls_verifies_what_sslmode_says(commands, tmp_path):
    for name in ["ours", "other"]:
        commands.run("tls", "init", f"--dir={tmp_path / name}")
    commands.run("tls", "issue", "db", "--host=localhost", f"--dir={tmp_path / 'ours'}")
    ours, other = (f"sslrootcert={tmp_path / name / 'ca.crt'}" for name in ["ours", "other"])
    with running() as server:
        server.crash()
        server.write("data/server.crt", (tmp_path / "ours/db.crt").read_text())
        server.write("data/server.key", (tmp_path / "ours/db.key").read_text())
        server.write("data/postgresql.auto.conf", "ssl=on")
        server.write("data/pg_hba.conf", "hostssl all postgres all trust\nhostssl all all all scram-sha-256")
        server.start()
        server.admin.sql("CREATE ROLE bound SUPERUSER LOGIN PASSWORD 'p'")
        for parameters, problem in [
            ("", None),
            ("sslmode=require user=bound password=p channel_binding=require", None),
            (f"sslmode=verify-full {ours}", None),
            (f"sslmode=verify-ca {ours} host=wrong.example", None),
            (f"sslmode=verify-full {ours} host=wrong.example", "not valid for name"),
            (f"sslmode=verify-ca {other}", "invalid peer certificate"),
            (f"sslmode=require {other}", "invalid peer certificate"),
            ("sslmode=verify-full", "invalid peer certificate"),
            ("sslmode=disable", "no encryption"),
        ]:
            base = f"host=localhost hostaddr=127.0.0.1 port={server.port} user=postgres dbname=postgres"
            done = commands.attempt("outbox", "init", "--postgres", f"{base} {parameters}")
            assert problem in done.stderr if problem else done.returncode == 0, (parameters, done.stderr)
        url = f"hostaddr=127.0.0.1 port={server.port} user=postgres dbname=postgres"
        commands.run("outbox", "init", "--postgres", url)


def test_a_socket_ignores_sslmode_and_finds_its_password(commands):
    with running() as server:
        server.crash()
        server.write("data/postgresql.auto.conf", f"unix_socket_directories='{server.home}'")
        server.write("data/pg_hba.conf", "host all postgres all trust\nlocal all all scram-sha-256")
        server.start()
        server.admin.sql("CREATE ROLE near SUPERUSER LOGIN PASSWORD 'p'")
        commands.file(".pgpass", f"{server.home}:*:*:near:p")
        url = f"host={server.home} port={server.port} user=near dbname=postgres sslmode=require"
        commands.run("outbox", "init", "--postgres", url)
