"""What the columns mean, and what happens to a row that cannot be published."""

import json
import time

import psycopg
import pytest
from conformance.harness.common import until
from conformance.harness.layout import KEYS

import quorate

BEHIND = "waits for an earlier row that has failed"


def values(queue):
    return [message.value for message in queue.read()]


def held(database, count):
    return until(
        "held rows", lambda: (found := database.errors()) and all(found) and len(found) == count and found
    )


def test_a_committed_row_is_published_and_a_rolled_back_one_is_not(commands, database, relay):
    orders = commands.create("orders")
    with database.connect() as connection:
        connection.execute("INSERT INTO quorate_outbox (queue, key, body) VALUES ('orders', 'a', '1')")
        connection.rollback()
    database.sql("INSERT INTO quorate_outbox (queue, body) VALUES ('orders', json_build_object('id', 2))")
    database.await_rows(0)
    assert values(orders) == [{"id": 2}]
    assert relay.metric("outbox_published_total") == 1


def test_a_late_commit_with_an_early_serial_is_not_skipped(commands, database, relay):
    orders = commands.create("orders")
    with database.connect() as slow:
        slow.execute("INSERT INTO quorate_outbox (queue, key, body) VALUES ('orders', 'a', '1')")
        database.insert("orders", key="a", body="2")
        database.await_rows(0)
    database.await_rows(0)
    assert values(orders) == [2, 1]


def test_a_notification_wakes_the_relay(commands, database):
    commands.create("orders")
    relay = commands.outbox(database.url, "--poll=12h")
    relay.await_log("relaying")
    time.sleep(1)  # until its quick first reads are over
    database.insert("orders", body="1")
    database.await_rows(0)


def test_each_column_reaches_the_message(commands, database, relay):
    commands.create("all", "--priorities")
    headers = '{"tenant": "é\\n", "big": 9007199254740993, "ok": true, "none": null}'
    database.insert("all", key="ключ", body="it's text", id="m-1", subject="a.b", headers=headers, priority=9)
    database.insert("all", body_bytes=b"\x00\xff", content_type="image/png")
    database.insert("all", body='{"n": 1.10}')
    database.insert("all", body="a duplicate", id="m-1")
    database.await_rows(0)
    stored = list(commands.client.queue("all", bytes).read())
    assert [(message.value, message.content_type) for message in stored] == [
        (b"it's text", "text/plain; charset=utf-8"),
        (b"\x00\xff", "image/png"),
        (b'{"n": 1.10}', "application/json"),
    ]
    text = json.loads(commands.run("receive", "all", "--count=1", "-o", "json"))
    assert (text["key"], text["id"], text["subject"], text["priority"]) == ("ключ", "m-1", "a.b", 9)
    assert text["headers"] == {"tenant": "é\n", "big": "9007199254740993", "ok": "true"}


def test_a_delay_counts_from_the_insert(commands, database, relay):
    orders = commands.create("orders")
    database.insert("orders", body="1", delay="1 hour")
    database.insert("orders", body="2", delay="1 hour", created_at="2020-01-01")
    database.await_rows(0)
    stats = orders.stats()
    assert (stats.delayed, stats.ready) == (1, 1)


def test_headers_that_are_huge_as_text_are_refused(database):
    with pytest.raises(psycopg.errors.CheckViolation):
        database.insert("orders", headers='{"a": [' + "1e131071," * 10 + "1]}")


def test_bytes_in_the_text_column_are_refused(database):
    with pytest.raises(psycopg.errors.CheckViolation, match="body_bytes"):
        database.insert("orders", body=b"{}")


@pytest.mark.parametrize(
    ("columns", "cause"),
    [
        ({"body": "x" * (16 << 20) + "x"}, "16777217 bytes"),
        ({"body": "1", "body_bytes": b"1"}, "both body and body_bytes"),
        ({"id": "x" * 5000}, "id"),
        ({"subject": "a.*"}, "subject"),
        ({"headers": "[1]"}, "JSON object"),
        ({"headers": '{"a": {}}'}, '"a" must be text'),
        ({"headers": json.dumps({"a": "x" * 500_000})}, "headers exceed"),
        ({"headers": '{"quorate-partition": 1}'}, "reserved"),
        ({"priority": -1}, "priority"),
        ({"namespace": "other"}, 'the namespace "other"'),
        ({"priority": 1}, "priorit"),
        ({"delay": "178000000 years"}, "deliver_at"),
    ],
    ids=lambda it: it if isinstance(it, str) else "",
)
def test_a_bad_row_holds_only_its_key_until_it_is_deleted(commands, database, columns, cause):
    orders = commands.create("orders")
    for row in [{"body": "1"}, columns, {"body": "2"}]:
        database.insert("orders", key="a", **row)
    database.insert("orders", key="b", body="3")
    commands.outbox(database.url)
    database.insert("orders", key="a", body="4")
    database.insert("orders", body="5")
    error, *others = held(database, 3)
    assert cause in error
    assert others == [BEHIND, BEHIND]
    assert values(orders) == [1, 3, 5]
    database.sql("DELETE FROM quorate_outbox WHERE error = %s", [error])
    database.await_rows(0)
    assert values(orders) == [1, 3, 5, 2, 4]


def test_a_bad_row_without_a_key_holds_nothing_and_can_be_corrected(commands, database, relay):
    orders = commands.create("orders")
    database.insert("ordres", body="1")
    database.insert("orders", body="2", subject=">")
    database.insert("orders", body="3")
    assert "UNKNOWN_QUEUE" in held(database, 2)[0]
    until("the metric", lambda: relay.metric("outbox_held_rows") == 2)
    database.sql("UPDATE quorate_outbox SET queue = 'orders', subject = NULL")
    database.await_rows(0)
    assert sorted(values(orders)) == [1, 2, 3]


def test_a_failed_row_that_an_open_transaction_edits_waits_and_holds_no_other(commands, database, relay):
    other = commands.create("other")
    database.insert("orders", body="1")
    held(database, 1)
    with database.connect() as operator:
        operator.execute("UPDATE quorate_outbox SET body = '2'")
        orders = commands.create("orders")
        time.sleep(2)  # its retry is due
        database.insert("other", body="0")
        database.await_rows(1)
    database.await_rows(0)
    assert (values(other), values(orders)) == ([0], [2])


def test_new_rows_that_are_being_edited_hold_only_their_key(commands, database):
    orders = commands.create("orders")
    database.sql("""
        INSERT INTO quorate_outbox (queue, key, body)
        SELECT 'orders', 'a', number::text FROM generate_series(1, 2500) AS number""")
    with database.connect() as operator:
        operator.execute("UPDATE quorate_outbox SET body = '-2' WHERE serial = 2")
        operator.execute("DELETE FROM quorate_outbox WHERE serial = 3")
        commands.outbox(database.url)
        database.insert("orders", key="b", body="0")
        database.await_rows(2499)
    database.await_rows(0)
    assert values(orders) == [1, 0, -2, *range(4, 2501)]


def test_a_correction_of_many_rows_keeps_their_order(commands, database):
    orders = commands.create("orders")
    database.sql("""
        INSERT INTO quorate_outbox (queue, key, body)
        SELECT 'ordres', 'a', number::text FROM generate_series(1, 2500) AS number""")
    with database.connect() as operator:
        operator.execute("UPDATE quorate_outbox SET queue = 'orders'")
        commands.outbox(database.url)
        until("notes", lambda: database.sql("SELECT FROM quorate_outbox_locked"))
        operator.execute("INSERT INTO quorate_outbox (queue, key, body) VALUES ('orders', 'a', '2501')")
    database.await_rows(0)
    assert values(orders) == list(range(1, 2502))


def test_locked_rows_that_fail_hold_only_their_keys(commands, database):
    other = commands.create("other")
    database.sql("""
        INSERT INTO quorate_outbox (queue, key, body)
        SELECT 'orders', 'a', number::text FROM generate_series(1, 2500) AS number""")
    with database.connect() as operator:
        operator.execute("SELECT FROM quorate_outbox WHERE serial = 2 FOR UPDATE")
        commands.outbox(database.url)
        database.insert("other", body="0")
        database.await_rows(2500)
        orders = commands.create("orders")
        database.insert("orders", key="b", body="0")
        database.await_rows(2499)
    database.await_rows(0)
    assert (values(other), [it for it in values(orders) if it]) == ([0], list(range(1, 2501)))


def test_a_locked_row_of_a_queue_that_was_missing_holds_only_its_key(commands, database, relay):
    database.insert("orders", key="a", body="1")
    held(database, 1)
    with database.connect() as operator:
        operator.execute("SELECT FROM quorate_outbox FOR UPDATE")
        database.insert("orders", key="a", body="2")
        database.insert("orders", key="b", body="0")
        held(database, 3)
        orders = commands.create("orders")
        database.await_rows(2)
    database.await_rows(0)
    assert values(orders) == [0, 1, 2]


def test_rows_behind_a_locked_one_that_has_failed_are_published_in_batches(commands, database, relay):
    database.insert("orders", key="a", body="0")
    held(database, 1)
    with database.connect() as operator:
        operator.execute("SELECT FROM quorate_outbox FOR UPDATE")
        database.sql("""
            INSERT INTO quorate_outbox (queue, key, body)
            SELECT 'orders', number::text, number::text FROM generate_series(1, 300) AS number""")
        held(database, 301)
        orders = commands.create("orders")
        database.await_rows(1)
    assert len({message.published_at for message in orders.read()}) <= 10


def test_a_locked_row_without_a_key_does_not_hold_the_key_that_equals_its_serial(commands, database):
    orders = commands.create("orders")
    database.insert("orders", body="1")
    with database.connect() as operator:
        operator.execute("SELECT FROM quorate_outbox FOR UPDATE")
        database.insert("orders", key="1", body="2")
        commands.outbox(database.url)
        database.await_rows(1)
    database.await_rows(0)
    assert values(orders) == [2, 1]


def test_a_signal_whose_key_is_corrected_stays_in_the_list_of_its_run(commands, database, relay):
    commands.run("workflow", "create", "checkout")
    for key in "ba":
        database.insert("checkout", key=key, run="o-1", event="paid")
    held(database, 2)
    lists = database.sql("UPDATE quorate_outbox SET key = 'c' WHERE key = 'b' RETURNING list")
    assert lists == database.sql("SELECT list FROM quorate_outbox WHERE key = 'a'")


def test_a_row_just_below_the_byte_quota_holds_only_its_key(commands, database, relay):
    orders = commands.create("orders")
    commands.run("namespace", "update", commands.environment["QUORATE_NAMESPACE"], "--max-bytes=100000")
    database.insert("orders", key="a", body="x" * 99_990)
    database.insert("orders", key="b", body="1")
    database.await_rows(1)
    assert values(orders) == [1]


def test_rows_whose_queue_is_corrected_stay_ahead_of_later_ones(commands, database, relay):
    orders = commands.create("orders")
    for body in "12":
        database.insert("ordres", key="a", body=body)
    held(database, 2)
    database.sql("""
        UPDATE quorate_outbox SET queue = 'orders';
        INSERT INTO quorate_outbox (queue, key, body) VALUES ('orders', 'a', '3')""")
    database.await_rows(0)
    assert values(orders) == [1, 2, 3]


def test_a_correction_between_the_read_and_the_hold_is_kept(commands, database):
    orders = commands.create("orders")
    for body in "12":
        database.insert("ordres", key="a", body=body)
    database.sql("CREATE TABLE moved (list bigint)")
    database.sql("""
        CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO moved VALUES (NEW.list); RETURN NULL; END';
        CREATE TRIGGER record AFTER UPDATE OF list ON quorate_outbox
        FOR EACH ROW EXECUTE FUNCTION record()""")
    with database.connect() as operator:
        operator.execute("UPDATE quorate_outbox SET queue = 'orders'")
        commands.outbox(database.url)
        until("the hold", lambda: database.sql("SELECT FROM quorate_outbox_locked"))
    database.await_rows(0)
    assert (values(orders), database.sql("SELECT * FROM moved")) == ([1, 2], [])


def test_a_held_row_that_is_put_back_is_retried(commands, database, relay):
    orders = commands.create("orders")
    time.sleep(1)  # the relay has found no held rows
    database.insert("orders", body="1", list=-5)
    database.await_rows(0)
    assert values(orders) == [1]


def test_large_rows_of_missing_queues_do_not_starve_other_held_rows(database, relay):
    rows = "SELECT 'q' || n, repeat('x', 3 << 20) FROM generate_series(1, 12) n"
    database.sql(f"INSERT INTO quorate_outbox (queue, body) {rows}")
    until("retries of all", lambda: database.sql("SELECT min(attempts) > 5 FROM quorate_outbox") == [(True,)])


def test_a_full_partition_holds_only_its_own_keys(commands, database, relay):
    orders = commands.create("orders", "--partitions=2", "--shards=1", "--max-length=5")
    for number in range(8):
        database.insert("orders", key=KEYS[0], body=str(number))
    database.insert("orders", key=KEYS[2], body="8")
    database.insert("orders", key=KEYS[1], body="9")
    assert [error == BEHIND for error in held(database, 4)] == [False, True, True, False]
    until("the other partition", lambda: sorted(values(orders)) == [0, 1, 2, 3, 4, 9])


def test_rows_with_the_same_delay_are_due_in_order(commands, database, relay):
    commands.create("orders", "--order=total")
    rows = "SELECT 'orders', n, '3 s' FROM generate_series(1, 1300) n"
    database.sql(f"INSERT INTO quorate_outbox (queue, body, delay) {rows}")
    received = commands.run("receive", "orders", "--count=1300", "--body")
    assert received.split() == list(map(str, range(1, 1301)))


def test_text_that_is_not_utf_8_is_refused_or_held(commands, postgres):
    orders = commands.create("orders")
    database = postgres.create_database("TEMPLATE template0 ENCODING SQL_ASCII")
    commands.run("outbox", "init", "--postgres", database.url)
    database.url += "?client_encoding=UTF8"
    with pytest.raises(psycopg.errors.CharacterNotInRepertoire):
        database.sql(r"INSERT INTO quorate_outbox (queue, body) VALUES ('orders', E'caf\351')")
    database.insert("orders", key="é" * 600, body="1")
    database.insert("orders", key="é", body='"é"')
    commands.outbox(database.url.split("?")[0])
    assert "key" in held(database, 1)[0]
    assert values(orders) == ["é"]


def test_the_rows_of_a_missing_queue_wait_in_order_and_hold_no_other(commands, database, relay):
    other = commands.create("other")
    fill = "INSERT INTO quorate_outbox (queue, key, body) SELECT 'late', n % 700, n FROM generate_series"
    database.sql(f"{fill}(1, 2500) n")
    database.insert("other", body="0")
    held(database, 2500)
    assert values(other) == [0]
    late = commands.create("late")
    database.sql(f"{fill}(2501, 3000) n")
    database.await_rows(0)
    assert values(late) == list(range(1, 3001))


def test_many_held_keys_are_all_retried(commands, database, relay):
    orders = commands.create("orders")
    rows = "SELECT 'orders', n % 250, n, -1 FROM generate_series(1, 500) n"
    database.sql(f"INSERT INTO quorate_outbox (queue, key, body, priority) {rows}")
    held(database, 500)
    database.sql("UPDATE quorate_outbox SET priority = 0, retry_at = NULL")
    database.await_rows(0)
    assert sorted(values(orders), key=lambda n: n % 250) == sorted(range(1, 501), key=lambda n: n % 250)


def test_a_full_queue_pushes_back_without_changing_the_order(commands, database, relay):
    commands.create("narrow", "--order=total", "--max-length=20")
    database.sql("INSERT INTO quorate_outbox (queue, body) SELECT 'narrow', generate_series(1, 70)")
    assert "QUEUE_FULL" in held(database, 50)[0]
    database.insert("narrow", body="71")
    assert commands.run("receive", "narrow", "--count=71", "--body").split() == list(map(str, range(1, 72)))


def test_large_rows_and_many_queues_are_split_into_transactions(commands, database):
    large = commands.create("large")
    queues = [commands.client.queue(f"q{number}") for number in range(300)]
    for queue in queues:
        queue.create()
    rows = "SELECT 'large', repeat('x', size << 20) FROM unnest('{3, 16, 16, 1}'::int[]) size"
    database.sql(f"INSERT INTO quorate_outbox (queue, body) {rows}")
    database.sql(
        "INSERT INTO quorate_outbox (queue, body) SELECT 'q' || n % 300, n FROM generate_series(0, 599) n"
    )
    relay = commands.outbox(database.url)
    database.await_rows(0)
    assert large.stats().length == 4
    assert values(queues[299]) == [299, 599]
    assert relay.metric("outbox_failures_total") == 0


@pytest.mark.parametrize("options", [[], ["--partitions=4", "--shards=1"]], ids=["plain", "partitioned"])
def test_rows_start_and_signal_runs(commands, database, relay, options):
    @commands.client.workflow("checkout")
    async def checkout(run: quorate.Run, order: int) -> list[int]:
        return [order, await run.event("paid"), await run.event("paid")]

    commands.run("workflow", "create", "checkout", *options)
    database.insert("checkout", run="o-0", event="paid", body="1")
    assert "UNKNOWN_RUN" in held(database, 1)[0]
    database.sql("""
        INSERT INTO quorate_outbox (queue, key, id, run, event, body)
        SELECT 'checkout', key, id, run, event, body FROM generate_series(0, 5) n, LATERAL (VALUES
            ('k' || n, 'o-' || n, NULL, NULL, n), (NULL, 's', 'o-' || n, 'paid', 2),
            (NULL, 's', 'o-' || n, 'paid', 0), ('k' || n, NULL, 'o-' || n, 'paid', 3)
        ) AS given (key, id, run, event, body) WHERE n > 0 OR body <> 3 ORDER BY n""")
    database.await_rows(0)
    with checkout.worker():
        assert [checkout.result(f"o-{n}") for n in range(6)] == [[0, 1, 2]] + [[n, 2, 3] for n in range(1, 6)]

    database.insert("checkout", key="k1", run="o-1", event="paid", body="4")
    database.insert("checkout", key="k1", id="next", body="7")
    with pytest.raises(psycopg.errors.CheckViolation, match="both_run_and_event"):
        database.insert("checkout", run="next", body="4")
    database.insert("checkout", run="o-2", event="paid", body="yes")
    late, not_json = held(database, 2)
    assert "RUN_FINISHED" in late
    assert "must be JSON" in not_json
    assert checkout.show("next").state == "queued"

    database.sql("DELETE FROM quorate_outbox")
    for number in range(6):
        for id in ("s", "new"):  # only a repeat is accepted
            database.insert("checkout", id=id, run=f"o-{number}", event="paid", body="5")
    assert all("RUN_FINISHED" in error for error in held(database, 6))
