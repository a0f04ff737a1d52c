"""The outbox and inbox helpers of the Python client, with each driver."""

import asyncio
import base64
import hashlib
import inspect
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import datetime, timezone
from urllib.parse import urlsplit

import asyncpg
import django.conf
import django.db
import psycopg
import psycopg2
import psycopg2.pool
import pytest
import sqlalchemy
from conformance.harness.common import PATIENCE, until
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as sqlalchemy_aio

import quorate
from harness.endpoint import Response
from quorate import aio, inbox, outbox
from quorate.errors import ConfigError, EncodeError

TEXT = "Zoë 🍵 100% %s %(id)s :id $1 {0} ' \\"
VALUE = {"text": TEXT + "\0", "numbers": [2**63 - 1, -(2**63), 2**64 - 1]}
DRIVERS = [
    *["psycopg", "psycopg cursor", "psycopg2", "psycopg2 cursor", "django", "django cursor"],
    *["sqlalchemy", "sqlalchemy session", "sqlalchemy scoped", "sqlalchemy psycopg2"],
    *["async psycopg", "async psycopg cursor", "async sqlalchemy", "async sqlalchemy session"],
    *["async asyncpg", "async asyncpg pooled"],
]

django.conf.settings.configure()
django.setup()


def application_url(database):
    """Connects as a role that can only insert."""
    role = f"{database.name}_app"
    database.sql(f"CREATE ROLE {role} LOGIN PASSWORD 'secret'")
    database.sql(f"GRANT INSERT ON quorate_outbox, quorate_inbox TO {role}")
    return database.url.replace("postgres@", f"{role}:secret@")


def counts(database):
    return database.sql("SELECT (SELECT count(*) FROM quorate_outbox), count(*) FROM quorate_inbox")[0]


def await_lock(database):
    until("a waiting claim", lambda: database.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))


def webhook_ids(commands, endpoint):
    """Leaves messages in the queue `q`, and returns the Rust client's hashes of their idempotency keys."""
    queue = commands.create("q", "--partitions=2", "--max-attempts=1000", "--backoff=10ms..10ms")
    commands.run("sub", "create", "q", "other")

    @commands.client.workflow("w")
    async def steps(run):
        await run.all([run.step(queue, 1, subscription="other"), run.step(queue, 2, id="é", name="second")])

    with steps.worker():
        steps.start()
        until("two steps", lambda: len(list(queue.read())) == 2)
    first, second = sorted(queue.read(), key=lambda it: it.value)
    # Copies of a step's headers, and imitations that name their own ids.
    for nth, id in enumerate(["y", None]):
        queue.publish(1, id=id, headers=second.headers, partition=nth)
    imitation = {"quorate-target": "q/a/default", "quorate-seed": second.headers["quorate-seed"]}
    queue.publish(1, id="a", headers=imitation)
    imitation = {"quorate-target": "q/b/other", "quorate-seed": first.id}
    commands.client.transaction().publish(queue, 1, id="b", headers=imitation).commit()
    # Values that cannot be a step's belong to the publisher.
    own = {"quorate-target": b"q/c/default", "quorate-seed": b"42"}
    queue.publish(1, id=str(uuid.uuid4()), headers=own)
    assert own in [dict(it.headers) for it in queue.read()]
    endpoint.respond = lambda _: Response(500)
    relay = commands.start("push", "q", "--to", endpoint.url)
    until("requests", lambda: len({it.headers["webhook-id"] for it in endpoint.requests}) == 7)
    relay.stop()
    return {it.headers["webhook-id"] for it in endpoint.requests}


def hashed(key):
    return "msg_" + base64.urlsafe_b64encode(hashlib.sha256(key.encode()).digest()[:18]).decode()


class Driver(ExitStack):
    """Gives all drivers one blocking interface."""

    def __init__(self, name, url, autocommit=False):
        super().__init__()
        self.loop = self.enter_context(closing(asyncio.new_event_loop()))
        self.package = aio if name.startswith("async") else quorate
        self.begins = "asyncpg" in name and not autocommit
        self.connection = self.given = self.connect(name, url, autocommit)
        if "cursor" in name:
            self.given = self.connection.cursor()
        if self.begins:
            self.wait(self.connection.execute("BEGIN"))

    def connect(self, name, url, autocommit):
        if "sqlalchemy" in name:
            return self.connect_sqlalchemy(name, url, autocommit)
        if "pooled" in name:
            pool = self.opened(asyncpg.create_pool(url, min_size=1, loop=self.loop))
            connection = self.wait(pool.acquire())
            self.callback(lambda: self.wait(pool.release(connection)))
            return connection
        if "asyncpg" in name:
            return self.opened(asyncpg.connect(url))
        if "django" in name:
            parts = urlsplit(url)
            settings = {"ENGINE": "django.db.backends.postgresql", "NAME": parts.path[1:], "PORT": parts.port}
            settings |= {"HOST": parts.hostname, "USER": parts.username, "PASSWORD": parts.password}
            django.db.connections["default"] = django.db.ConnectionHandler({"default": settings})["default"]
            django.db.connection.set_autocommit(autocommit)
            return self.opened(django.db.connection)
        if "psycopg2" in name:
            connection = self.opened(psycopg2.connect(url))
            connection.autocommit = autocommit
            return connection
        kind = psycopg.AsyncConnection if self.package is aio else psycopg.Connection
        return self.opened(kind.connect(url, autocommit=autocommit))

    def connect_sqlalchemy(self, name, url, autocommit):
        is_async = self.package is aio
        dialect = "asyncpg" if is_async else "psycopg2" if "psycopg2" in name else "psycopg"
        create = sqlalchemy_aio.create_async_engine if is_async else sqlalchemy.create_engine
        level = "AUTOCOMMIT" if autocommit else "READ COMMITTED"
        engine = create(url.replace(":", f"+{dialect}:", 1), isolation_level=level)
        self.callback(lambda: self.wait(engine.dispose()))
        if "scoped" in name:
            return self.opened(orm.scoped_session(orm.sessionmaker(engine)))
        session = sqlalchemy_aio.AsyncSession if is_async else orm.Session
        return self.opened(session(engine) if "session" in name else engine.connect())

    def opened(self, opening):
        resource = self.wait(opening)
        self.callback(lambda: self.wait(resource.close()))
        return resource

    def wait(self, result):
        return self.loop.run_until_complete(result) if inspect.isawaitable(result) else result

    def end(self, how):
        self.wait(
            self.connection.execute(f"{how}; BEGIN") if self.begins else getattr(self.connection, how)()
        )

    def __call__(self, helper, *arguments, **options):
        module = self.package.inbox if helper == "claim" else self.package.outbox
        return self.wait(getattr(module, helper)(self.given, *arguments, **options))


@pytest.fixture(params=DRIVERS)
def driver(request, database):
    with Driver(request.param, application_url(database)) as driver:
        yield driver


def contents(message):
    fields = ["body", "content_type", "key", "subject", "headers", "priority"]
    return [getattr(message, field) for field in fields]


def test_a_commit_publishes_what_publish_would_and_a_rollback_nothing(commands, database, relay, driver):
    commands.client.queue("q").create(priorities=True)
    options = {"key": TEXT, "subject": "a.b", "headers": {"é%": TEXT, "raw": b"1"}, "priority": 3}
    for kind, value in [(dict, VALUE), (str, TEXT + "\0"), (bytes, b"\0\xff%s"), (bytes, b"")]:
        queue = commands.client.queue("q", kind)
        driver("add", queue, value, id="lost")
        driver.end("rollback")
        driver("add", queue, quorate.Message(value, id=f"{len(value)}%é"), delay=0.001, **options)
        driver.end("commit")
        database.await_rows(0)
        queue.publish(value, **options)
    found = list(queue.read())
    assert [it.id for it in found[::2]] == [f"{size}%é" for size in (2, len(TEXT) + 1, 4, 0)]
    assert [contents(it) for it in found[::2]] == [contents(it) for it in found[1::2]]


def test_a_run_is_started_and_signalled(commands, database, relay, driver):
    @commands.client.workflow("w")
    async def echo(run, value):
        return [value, await run.event("é%"), await run.event("é%")]

    echo.create()
    run = driver("start", echo, VALUE, key=TEXT)
    driver("signal", echo, run, "é%", VALUE, signal_id="once")
    driver("signal", echo, run, "é%", "repeated", signal_id="once")
    driver("signal", echo, run.id, "é%", key=TEXT)
    driver.end("commit")
    database.await_rows(0)
    with echo.worker():
        assert echo.result(run, timeout=PATIENCE) == [VALUE, VALUE, None]


@pytest.mark.parametrize(("end", "wins"), [("commit", False), ("rollback", True)])
def test_a_claim_waits_for_a_concurrent_one(database, driver, end, wins):
    with ThreadPoolExecutor() as threads, database.connect() as first:
        assert inbox.claim(first, TEXT) is True
        ended = threads.submit(lambda: (await_lock(database), getattr(first, end)()))
        assert driver("claim", TEXT) is wins
        ended.result()
    driver.end("commit")
    assert driver("claim", TEXT) is False


@pytest.mark.parametrize("name", DRIVERS)
def test_autocommit_and_the_other_api_are_refused(commands, database, name):
    queue, workflow = commands.client.queue("q"), commands.client.workflow("w")
    calls = [("add", queue, 1), ("start", workflow), ("signal", workflow, "r", "e"), ("claim", "a")]
    with Driver(name, application_url(database), autocommit=True) as driver:
        for problem in ["not in a transaction", r"use quorate\S*outbox"]:
            for call in calls:
                with pytest.raises(ConfigError, match=problem):
                    driver(*call)
            driver.package = quorate if driver.package is aio else aio
    assert counts(database) == (0, 0)


def test_a_transaction_block_counts_on_an_autocommit_connection(database):
    with database.connect(autocommit=True) as connection, connection.transaction():
        assert inbox.claim(connection, "psycopg")
    with closing(psycopg2.connect(database.url)) as connection:
        connection.autocommit = True
        with connection:
            assert inbox.claim(connection, "psycopg2")
    with Driver("django", database.url, autocommit=True) as driver, django.db.transaction.atomic():
        assert driver("claim", "django")
    assert counts(database) == (0, 3)


def test_a_pipeline_and_a_cursor_that_is_being_read_work(commands, database):
    with database.connect() as connection:
        cursor = connection.execute("SELECT * FROM unnest(ARRAY['a', 'a', 'b'])")
        assert [inbox.claim(cursor, id) for (id,) in cursor] == [True, False, True]
        with connection.pipeline():
            outbox.add(connection, commands.client.queue("q"), 1)
            assert [inbox.claim(connection, id) for id in "ac"] == [False, True]
    assert counts(database) == (1, 3)


def test_engines_and_pools_are_refused(database):
    async def attempt():
        url = database.url.replace(":", "+psycopg:", 1)
        engines = [sqlalchemy.create_engine(url), sqlalchemy_aio.create_async_engine(url)]
        pools = [psycopg2.pool.SimpleConnectionPool(0, 1, database.url), asyncpg.create_pool(database.url)]
        for given in [*engines, *pools, orm.sessionmaker(engines[0]), None]:
            with pytest.raises(ConfigError, match="not a pool or an engine"):
                inbox.claim(given, "a")
            with pytest.raises(ConfigError, match="not a pool or an engine"):
                await aio.inbox.claim(given, "a")

    asyncio.run(attempt())


def test_what_the_table_cannot_store_is_refused_before_any_statement(commands, database):
    queue, workflow = commands.client.queue("q"), commands.client.workflow("w")
    bound, large = commands.client.partition(1).queue("q"), "x" * 2**20
    options = [{"ttl": 1}, {"deliver_at": datetime.now(timezone.utc)}, {"partition": 0}, {"id": "\0"}]
    options += [{"key": b"\xff"}, {"key": "\0"}, {"headers": {"a": b"\xff"}}, {"headers": {"\0": ""}}]
    with database.connect() as connection:
        for error, helper, *arguments in [
            *[(ConfigError, outbox.add, queue, quorate.Message(1, **it)) for it in options],
            (ConfigError, outbox.add, bound, 1),
            (ConfigError, outbox.add, "q", 1),
            (EncodeError, outbox.add, queue, object()),
            (ConfigError, outbox.start, queue, 1),
            (EncodeError, outbox.start, workflow, large),
            (EncodeError, outbox.signal, workflow, "r", "e", large),
            (ConfigError, outbox.signal, workflow, "", "e"),
            (ConfigError, outbox.signal, workflow, "r", ""),
            *[(ConfigError, inbox.claim, id) for id in ("", None, "\0")],
        ]:
            with pytest.raises(error):
                helper(connection, *arguments)
        assert connection.info.transaction_status.name == "IDLE"
        outbox.add(connection, bound, 1, key="decides", delay=1.5)
    assert database.sql("SELECT body, delay::text FROM quorate_outbox") == [("1", "00:00:01.5")]


def test_both_apis_take_the_handles_of_both(cluster, commands, database):
    async def add():
        async with aio.Client(cluster.endpoints) as client:
            with database.connect() as connection:
                outbox.add(connection, client.queue("q"), 1)
                outbox.start(connection, client.workflow("w"), id="r")

    asyncio.run(add())
    assert database.sql("SELECT body, id FROM quorate_outbox ORDER BY serial") == [("1", None), ("null", "r")]


def test_a_job_is_claimed_by_the_key_of_the_rust_client(commands, database, endpoint):
    expected = webhook_ids(commands, endpoint)

    def handle(job):
        with database.connect() as connection:
            inbox.claim(connection, job)

    with commands.client.queue("q").worker()(handle):
        until("claims", lambda: counts(database)[1] == len(expected))
    assert {hashed(id) for (id,) in database.sql("SELECT id FROM quorate_inbox")} == expected


def test_a_step_is_claimed_by_its_id(commands, database):
    def claim():
        with database.connect() as connection:
            assert inbox.claim(connection, quorate.current_step())
        return quorate.current_step().id

    @commands.client.workflow("w")
    async def once(run):
        return await run.step(claim)

    with once.worker():
        id = once.result(once.start(), timeout=PATIENCE)
    assert database.sql("SELECT id FROM quorate_inbox") == [(id,)]


def test_no_driver_is_imported():
    drivers = {"psycopg", "psycopg2", "sqlalchemy", "django", "asyncpg"}
    code = f"import sys, quorate.outbox, quorate.aio.inbox; assert not {drivers} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
