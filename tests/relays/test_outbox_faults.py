"""Each committed row arrives once and in order, whatever fails."""

import itertools
import random
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import psycopg
import pytest
from conformance.harness import cluster as nodes
from conformance.harness.common import until
from conformance.harness.layout import KEYS
from conformance.harness.sharded import ShardDown

from harness import postgres as databases
from harness.commands import Commands

BLOCKED = "FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
BACKLOG = "INSERT INTO quorate_outbox (queue, body) SELECT 'orders', '0' FROM generate_series(1, 1000)"
# The queue has no priorities, so the cluster refuses these.
INVALID_ROWS = "INSERT INTO quorate_outbox (queue, priority) SELECT 'orders', 1 FROM generate_series(1, 200)"
OTHER_SESSIONS = "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"


def values(queue):
    return [message.value for message in queue.read()]


@contextmanager
def killed_before_its_delete(commands, database):
    """Lets a relay publish the rows, and kills it while a lock keeps it from deleting them."""
    database.sql("""
        CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN OLD; END';
        CREATE CONSTRAINT TRIGGER pause AFTER DELETE ON quorate_outbox INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION pause()""")
    with database.connect() as lock:
        lock.execute("SELECT pg_advisory_xact_lock(1)")
        relay = commands.outbox(database.url)
        until("the delete", lambda: database.sql(f"SELECT {BLOCKED}"))
        relay.kill()
        database.sql(f"SELECT pg_terminate_backend(pid, 30000) {BLOCKED}")
    database.sql("UPDATE quorate_outbox_relay SET expires_at = NULL")
    yield
    commands.outbox(database.url)
    database.await_rows(0)


def test_rows_that_were_published_before_a_crash_are_not_published_again(commands, database):
    orders = commands.create("orders")
    database.insert("orders", body="1")
    with killed_before_its_delete(commands, database):
        commands.run("receive", "orders", "--count=1")
        database.insert("orders", body="2")
    assert values(orders) == [2]


@contextmanager
def rewriting(port, old, new):
    """A proxy for the database that replaces some SQL once, with as many bytes."""
    failed = threading.Event()

    def copy(source, target):
        with suppress(OSError), target:
            while data := source.recv(65536):
                if old in data and not failed.is_set():
                    failed.set()
                    data = data.replace(old, new)
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)

    def accept():
        with suppress(OSError):
            while client := listener.accept()[0]:
                server = socket.create_connection(("127.0.0.1", port))
                for ends in (client, server), (server, client):
                    threading.Thread(target=copy, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]
    assert failed.is_set()


def test_a_claim_whose_transaction_does_not_begin_deletes_nothing(commands, postgres, database):
    orders = commands.create("orders")
    database.insert("orders", body="1")
    with rewriting(postgres.port, b"BEGIN ISOLATION", b"BEGUN ISOLATION") as port:
        commands.outbox(database.url.replace(f":{postgres.port}/", f":{port}/") + "?sslmode=disable")
        database.await_rows(0)
    assert values(orders) == [1]


def test_a_published_row_that_is_locked_holds_nothing_and_is_deleted_later(commands, database):
    orders = commands.create("orders")
    database.insert("orders", key="a", body="1")
    with killed_before_its_delete(commands, database), database.connect() as operator:
        operator.execute("SELECT FROM quorate_outbox FOR UPDATE")
        for body in "23":
            relay = commands.outbox(database.url)
            database.insert("orders", key="a", body=body)
            database.await_rows(1)
            relay.stop()
    until("no notes", lambda: not database.sql("SELECT FROM quorate_outbox_locked"))
    assert values(orders) == [1, 2, 3]


def test_a_new_row_with_the_serial_of_a_published_one_is_kept(commands, database):
    orders = commands.create("orders")
    database.insert("orders", body="1")
    with killed_before_its_delete(commands, database):
        database.sql("TRUNCATE quorate_outbox RESTART IDENTITY")
        database.insert("orders", body="2")
    assert values(orders) == [1, 2]


def test_a_copy_of_the_database_has_its_own_marker(commands, postgres, database):
    orders = commands.create("orders")
    relay = commands.outbox(database.url)
    relay.await_log("relaying")
    relay.stop()
    copy = postgres.create_database(f"TEMPLATE {database.name}")
    database.insert("orders", body="1")
    with killed_before_its_delete(commands, database):
        commands.outbox(copy.url).await_log("relaying")
    assert values(orders) == [1]


def test_a_row_that_cannot_be_deleted_is_published_once(commands, database, relay):
    orders = commands.create("orders")
    database.sql("""
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER keep BEFORE DELETE ON quorate_outbox FOR EACH ROW EXECUTE FUNCTION keep()""")
    database.insert("orders", body="1")
    relay.await_log("keeps published rows")
    database.sql("DROP TRIGGER keep ON quorate_outbox")
    database.await_rows(0)
    assert values(orders) == [1]


def test_a_host_that_is_silent_is_passed_over(commands, database):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = database.url.replace("@", f"@127.0.0.1:{silent.getsockname()[1]},")
        commands.outbox(f"{url}?connect_timeout=1&target_session_attrs=primary").await_log("relaying")


def test_a_relay_that_is_frozen_with_rows_in_hand_is_fenced(commands, database, relay):
    orders = commands.create("orders")
    with database.connect() as lock:
        lock.execute("LOCK quorate_outbox")
        lock.execute("INSERT INTO quorate_outbox (queue, body) VALUES ('orders', '1')")
        until("the read", lambda: database.sql(f"SELECT {BLOCKED} AND query ~ '^WITH next'"))
        relay.freeze()
    standby = commands.outbox(database.url)
    database.await_rows(0)
    relay.thaw()
    relay.await_log("standing by")
    assert values(orders) == [1]
    assert (relay.metric("outbox_active"), standby.metric("outbox_active")) == (0, 1)
    standby.stop()
    database.insert("orders", body="2")
    database.await_rows(0)
    assert values(orders) == [1, 2]


def test_a_deletion_survives_a_crash_with_asynchronous_commits(commands):
    orders = commands.create("orders")
    with databases.running("synchronous_commit=off\nwal_writer_delay=10s") as server:
        database = server.admin
        commands.run("outbox", "init", "--postgres", database.url)
        database.insert("orders", body="1", priority=-1)
        database.insert("orders", body="2")
        relay = commands.outbox(database.url)
        database.await_rows(1)
        database.sql("UPDATE quorate_outbox SET priority = 0, retry_at = NULL")
        database.await_rows(0)
        server.crash()
        until("the failure", lambda: relay.get("/readyz")[0] == 503)
        server.start()
        database.insert("orders", body="3")
        database.await_rows(0)
    assert values(orders) == [2, 1, 3]


def test_two_relays_work_through_a_pooler(commands, postgres, database):
    orders = commands.create("orders")
    with postgres.pooler(database) as pooled:
        relays = [commands.outbox(pooled.url), commands.outbox(pooled.url, "--no-listen")]
        for number in range(40):
            database.insert("orders", key="a", body=str(number))
            if number == 20:
                database.await_rows(0)
                max(relays, key=lambda relay: relay.metric("outbox_active")).kill()
        database.await_rows(0)
    assert values(orders) == list(range(40))


def test_rows_wait_at_a_quota(commands, database, relay):
    commands.create("orders")
    commands.run("namespace", "update", commands.environment["QUORATE_NAMESPACE"], "--max-bytes=1MiB")
    rows = "SELECT 'orders', 'a', n || repeat(' ', 100000) FROM generate_series(1, 30) n"
    database.sql(f"INSERT INTO quorate_outbox (queue, key, body) {rows}")
    until("the refusal", lambda: "QUOTA_REACHED" in str(database.errors()))
    assert commands.run("receive", "orders", "--count=30", "--body").split() == list(map(str, range(1, 31)))


def limit_rate(commands, per_second):
    namespace = commands.environment["QUORATE_NAMESPACE"]
    commands.run("namespace", "update", namespace, f"--max-messages-per-second={per_second}")


def await_refusals(database):
    untried = "SELECT FROM quorate_outbox WHERE priority = 1 AND attempts = 0"
    until("the refusals", lambda: not database.sql(untried))


def claim_slowly(commands, database, queue):
    """Publishes 220 messages, and inserts 10 rows whose publish waits some seconds for the rate quota."""
    limit_rate(commands, 20)
    for size in 200, 20:
        transaction = commands.client.transaction()
        for _ in range(size):
            transaction.publish(queue, 0)
        transaction.commit()
    database.sql("INSERT INTO quorate_outbox (queue, body) SELECT 'orders', '1' FROM generate_series(1, 10)")
    until("the claim", lambda: len(database.sql("SELECT FROM quorate_outbox FOR UPDATE SKIP LOCKED")) < 10)


def test_a_backlog_leaves_other_publishers_a_share_of_the_rate(commands, database):
    orders = commands.create("orders")
    limit_rate(commands, 4)
    database.sql(BACKLOG)
    commands.outbox(database.url)
    until("the first rows", lambda: orders.stats().length)
    commands.run("publish", "orders", "1")
    assert values(orders).index(1) < 1000


def test_a_new_quota_applies_to_the_next_batch(commands, database, relay):
    orders = commands.create("orders")
    limit_rate(commands, 4)
    database.sql(BACKLOG)
    assert until("the first rows", lambda: orders.stats().length) < 1000


def test_a_transaction_that_a_lowered_quota_delays_is_split(commands, database):
    orders = commands.create("orders")
    other = commands.create("other")
    commands.outbox(database.url, "--timeout=1h").await_log("relaying")
    limit_rate(commands, 2)
    transaction = commands.client.transaction()
    for _ in range(1000):
        transaction.publish(other, 0)
    transaction.commit()
    database.sql("INSERT INTO quorate_outbox (queue, body) SELECT 'orders', n FROM generate_series(1, 60) n")
    until("the first rows", lambda: orders.stats().length > 1)
    assert values(orders)[:2] == [1, 2]


def test_valid_rows_behind_many_failing_ones_keep_their_order(commands, database):
    orders = commands.create("orders")
    database.sql(INVALID_ROWS)
    database.sql("INSERT INTO quorate_outbox (queue, body) SELECT 'orders', n FROM generate_series(1, 30) n")
    commands.outbox(database.url)
    until("the valid rows", lambda: orders.stats().length == 30)
    assert values(orders) == list(range(1, 31))


def test_retries_leave_new_rows_a_share_of_the_rate(commands, database, relay):
    orders = commands.create("orders")
    database.sql(INVALID_ROWS)
    await_refusals(database)
    relay.stop()
    limit_rate(commands, 10)
    database.sql("INSERT INTO quorate_outbox (queue, body) SELECT 'orders', '0' FROM generate_series(1, 30)")
    relay = commands.outbox(database.url)
    until("the new rows", lambda: orders.stats().length == 30)
    assert until("a retry", lambda: relay.metric("outbox_failures_total")) < 50


def test_a_corrected_key_catches_up_within_one_pass(commands, database, relay):
    orders = commands.create("orders")
    database.insert("orders", key="a", priority=1)
    database.sql("INSERT INTO quorate_outbox (queue, key) SELECT 'orders', 'a' FROM generate_series(1, 59)")
    database.sql(INVALID_ROWS)
    await_refusals(database)
    relay.stop()
    limit_rate(commands, 60)
    database.sql("UPDATE quorate_outbox SET priority = 0 WHERE key = 'a'")
    relay = commands.outbox(database.url)
    until("the key's rows", lambda: orders.stats().length == 60)
    assert relay.metric("outbox_failures_total") < 400


def test_a_rate_quota_does_not_pace_the_rows_of_a_missing_queue(commands, database):
    limit_rate(commands, 2)
    database.sql(BACKLOG)
    commands.outbox(database.url)
    until("the refusals", lambda: all(database.errors()))
    [(transactions,)] = database.sql("SELECT count(DISTINCT xmin::text) FROM quorate_outbox")
    assert transactions < 20


def count_deletions(database, relay):
    """Each row of a refused transaction has cost one. A session reports its counts when it ends."""
    relay.stop()
    until("the disconnection", lambda: not database.sql(f"SELECT {OTHER_SESSIONS}"))
    return database.sql("SELECT pg_stat_get_tuples_deleted('quorate_outbox'::regclass)")[0][0]


def test_a_slow_consumer_of_a_full_queue_costs_few_deletions(commands, database):
    commands.create("orders", "--max-length=1")
    database.sql(BACKLOG)
    relay = commands.outbox(database.url)
    until("the refusal", database.errors)
    commands.run("receive", "orders", "--count=10")
    # The first read is halved down to one row, which takes 2,000.
    assert 2000 < count_deletions(database, relay) < 3000


def test_rows_that_all_fail_use_little_of_the_rate(commands, database):
    commands.create("orders")
    limit_rate(commands, 400)
    database.sql(INVALID_ROWS)
    relay = commands.outbox(database.url)
    await_refusals(database)
    assert count_deletions(database, relay) < 2000


def test_an_edit_waits_for_a_slow_publish(commands, database, relay):
    orders = commands.create("orders")
    claim_slowly(commands, database, orders)
    assert database.sql("UPDATE quorate_outbox SET body = '2' WHERE serial = 1 RETURNING body") == []
    database.await_rows(0)
    assert values(orders)[220:] == [1] * 10


def test_a_migration_does_not_wait_for_a_slow_publish(commands, database, relay):
    orders = commands.create("orders")
    claim_slowly(commands, database, orders)
    database.sql("ALTER TABLE quorate_outbox ADD note text")
    relay.await_log("waits to lock")
    database.await_rows(0)
    assert values(orders)[220:] == [1] * 10


def test_a_claim_whose_transaction_is_aborted_publishes_its_rows_once(commands, postgres, database):
    orders = commands.create("orders")
    database.insert("orders", body="1")
    # A cancelled statement aborts the transaction in the same way.
    with rewriting(postgres.port, b"SELECT; COMMIT", b"SELECT x;--MIT") as port:
        commands.outbox(database.url.replace(f":{postgres.port}/", f":{port}/") + "?sslmode=disable")
        database.await_rows(0)
    assert values(orders) == [1]


def test_a_signal_ends_its_run_beyond_the_quota(commands, database, relay):
    @commands.client.workflow("checkout")
    async def checkout(run, _):
        return await run.event("paid")

    with checkout.worker():
        checkout.start("x" * 100_000, id="o-1")
        until("its wait", lambda: checkout.show("o-1").state == "waiting")
        commands.run("namespace", "update", commands.environment["QUORATE_NAMESPACE"], "--max-bytes=64KiB")
        database.insert("checkout", run="o-1", event="paid", body="1")
        assert checkout.result("o-1", timeout=60) == 1


def test_a_row_that_exceeds_the_whole_quota_holds_only_its_key(commands, database, relay):
    orders = commands.create("orders")
    commands.run("namespace", "update", commands.environment["QUORATE_NAMESPACE"], "--max-bytes=1MiB")
    database.insert("orders", key="a", body="1" * (2 << 20))
    database.insert("orders", key="b", body="2")
    database.await_rows(1)
    assert values(orders) == [2]


def test_an_idle_relay_is_not_ready_without_a_cluster(database, tmp_path):
    with nodes.running(1) as cluster, Commands([cluster.nodes[0].client], "default", tmp_path) as commands:
        relay = commands.outbox(database.url, "--timeout=2s")
        relay.await_log("relaying")
        cluster.nodes[0].kill()
        until("the failure", lambda: relay.get("/readyz")[0] == 503)


def test_a_shard_that_is_down_delays_only_its_partition(database, endpoint, tmp_path):
    with ShardDown.running(3) as layout:
        endpoints = [node.client for node in layout.cluster.nodes]
        with Commands(endpoints, layout.namespace, tmp_path) as commands:
            orders = commands.create("orders", "--order=key", "--partitions=4")
            commands.create("hooks", "--partitions=4")
            commands.run("workflow", "create", "checkout", "--partitions=4")
            commands.run("workflow", "start", "checkout", "--id=o-1", f"--key={KEYS[3]}", "1")
            relay = commands.outbox(database.url)
            relay.await_log("relaying")
            layout.impose()
            database.insert("checkout", run="o-1", event="paid")
            for number in range(12):
                database.insert("orders", key=KEYS[number % 4], body=str(number))
            database.await_rows(1)
            first = commands.client.partition(1).queue("orders")
            until("an available partition", lambda: values(first) == [1, 5, 9])
            assert "retrying" not in relay.log()
            commands.client.partition(1).queue("hooks").publish(7, key=KEYS[1])
            commands.start("push", "hooks", "--to", endpoint.url)
            until("a push that starts now", lambda: endpoint.requests)
            layout.await_arrivals()
            database.await_rows(0)
            assert sorted(values(orders), key=lambda n: n % 4) == sorted(range(12), key=lambda n: n % 4)


def write(database, writer, rows, pause):
    """Commits `rows` rows of its own keys. The table `truth` settles commits whose answer is lost."""
    dice, numbers, committed = random.Random(writer), itertools.count(), 0
    insert = """WITH kept AS (INSERT INTO truth VALUES (%(key)s, %(n)s))
        INSERT INTO quorate_outbox (queue, key, body) VALUES ('orders', %(key)s, %(n)s)"""
    while committed < rows:
        try:
            with database.connect() as connection:
                while committed < rows:
                    size = min(dice.randint(1, 8), rows - committed)
                    for number in itertools.islice(numbers, size):
                        connection.execute(insert, {"key": f"{writer}-{dice.randrange(4)}", "n": number})
                    time.sleep(3 if dice.random() < 0.002 else pause)
                    if dice.random() < 0.1:
                        connection.rollback()
                    else:
                        connection.commit()
                        committed += size
        except psycopg.OperationalError:
            time.sleep(0.2)


def inject_faults(commands, cluster, server, is_done):
    dice, relays = random.Random(1), [commands.outbox(server.admin.url) for _ in range(3)]

    def active():
        return until("a relay", lambda: next((it for it in relays if it.metric("outbox_active")), None))

    def kill_relay():
        relay = active()
        time.sleep(dice.random())
        relay.kill()
        relays[relays.index(relay)] = commands.outbox(server.admin.url)

    def freeze_relay():
        relay = active()
        time.sleep(dice.random())
        relay.freeze()
        time.sleep(7)
        relay.thaw()

    def restart_database():
        server.crash()
        server.start()

    def kill_leader():
        cluster.leader().kill()
        cluster.heal()

    faults = [kill_relay, kill_leader, freeze_relay, restart_database]
    for count, fault in enumerate(itertools.cycle(faults)):
        if is_done.is_set() and count >= len(faults):
            return count
        active()
        time.sleep(1 + dice.random())
        fault()


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("writers", "rows", "options"),
    [
        (4, 3000, []),
        pytest.param(32, 100_000, [], marks=pytest.mark.full),
        pytest.param(32, 100_000, ["--partitions=4", "--shards=2"], marks=pytest.mark.full),
    ],
    ids=["short", "plain", "partitioned"],
)
def test_every_row_arrives_once_and_in_order_despite_faults(tmp_path, writers, rows, options):
    with (
        nodes.running(3) as cluster,
        databases.running() as server,
        Commands([node.client for node in cluster.nodes], "default", tmp_path) as commands,
        ThreadPoolExecutor(writers + 1) as threads,
    ):
        database, is_done = server.admin, threading.Event()
        orders = commands.create("orders", "--order=key", *options)
        commands.run("outbox", "init", "--postgres", database.url)
        database.sql("CREATE TABLE truth (key text, n int)")
        faults = threads.submit(inject_faults, commands, cluster, server, is_done)
        try:
            list(threads.map(lambda writer: write(database, writer, rows // writers, 0.12), range(writers)))
        finally:
            is_done.set()
        print(faults.result(), "faults")
        database.await_rows(0)
        expected = sorted(database.sql("SELECT key, n FROM truth"))
        until("the last messages", lambda: orders.stats().length >= len(expected))
        arrived = [(message.key.decode(), message.value) for message in orders.read()]
    assert len(expected) >= rows
    assert sorted(arrived, key=lambda it: it[0]) == expected


def test_a_start_without_an_id_keeps_to_the_input_limit(commands, database, relay):
    commands.run("workflow", "create", "w")
    database.sql("INSERT INTO quorate_outbox (queue, body) VALUES ('w', repeat('1', 1048577))")
    until("the refusal", lambda: any(database.errors()))
    assert "a run's input" in database.errors()[0]
