"""Builds the rows of the outbox and the inbox, and inserts them without importing a driver."""

import importlib
import inspect
import json
import uuid
from collections.abc import Awaitable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Literal, Protocol, TypeAlias

from ._codec import ANY, json_text
from ._message import Received, outgoing
from ._transaction import BaseQueue, BaseWorkflow, queue_name
from ._wire import blob, text
from ._workflow.attempt import Step
from ._workflow.results import Started
from .errors import ConfigError, EncodeError

VALUE_BYTES_MAX = 1024 * 1024
NO_ACTIVE_TRANSACTION = "25P01"
OUTSIDE = "the connection is not in a transaction; begin one, so that this commits with your other writes"
# Going through text keeps a driver's own JSON codec from encoding the headers again.
CASTS = {"headers": "CAST(CAST({} AS text) AS jsonb)", "delay": "CAST({} AS float8) * interval '1 ms'"}


class Connection(Protocol):
    def commit(self) -> None: ...


class Cursor(Protocol):
    def fetchone(self) -> object: ...
    def close(self) -> None: ...


class AsyncConnection(Protocol):
    def commit(self) -> Awaitable[None]: ...


class AsyncCursor(Protocol):
    def fetchone(self) -> Awaitable[object]: ...


class Asyncpg(Protocol):
    def is_in_transaction(self) -> bool: ...


Blocking: TypeAlias = Connection | Cursor
Async: TypeAlias = AsyncConnection | AsyncCursor | Asyncpg
Claimable: TypeAlias = Received[Any] | Step | str
Driver: TypeAlias = Literal["asyncpg", "sqlalchemy", "dbapi"]


class Row:
    def __init__(self, table: str, columns: Mapping[str, object], *, is_claim: bool = False) -> None:
        self.columns = {name: value for name, value in columns.items() if value is not None}
        for name, value in self.columns.items():
            if isinstance(value, str):
                _as_text(f"the {name}", value.encode())
        self._table, self._is_claim = table, is_claim
        # It fails outside a transaction, and takes only the lock that the insert takes anyway.
        self._lock = f"LOCK TABLE {table} IN ROW EXCLUSIVE MODE"

    def insert(self, connection: Blocking) -> bool:
        """Returns false if the row is a claim that already exists."""
        driver, target = _driver(connection, is_async=False)
        with _refusing_autocommit():
            if driver == "sqlalchemy":
                target.execute(_clause(self._lock))
                return bool(target.execute(_clause(self._sql(":{name}")), self.columns).rowcount)
            with target.cursor() as cursor:
                if not _is_in_transaction(cursor):
                    cursor.execute(self._lock)
                cursor.execute(self._sql("%({name})s"), self.columns)
                return bool(cursor.fetchone() if self._must_fetch(cursor) else cursor.rowcount)

    async def insert_async(self, connection: Async) -> bool:
        driver, target = _driver(connection, is_async=True)
        if driver == "asyncpg":
            if not target.is_in_transaction():
                raise ConfigError(OUTSIDE)
            return bool(await target.execute(self._sql("${number}"), *self.columns.values()) == "INSERT 0 1")
        with _refusing_autocommit():
            if driver == "sqlalchemy":
                await target.execute(_clause(self._lock))
                return bool((await target.execute(_clause(self._sql(":{name}")), self.columns)).rowcount)
            async with target.cursor() as cursor:
                if not _is_in_transaction(cursor):
                    await cursor.execute(self._lock)
                await cursor.execute(self._sql("%({name})s"), self.columns)
                return bool(await cursor.fetchone() if self._must_fetch(cursor) else cursor.rowcount)

    def _must_fetch(self, cursor: Any) -> bool:
        """In psycopg's pipeline mode, only a fetch waits for the result."""
        return self._is_claim and cursor.rowcount < 0

    def _sql(self, placeholder: str) -> str:
        values = ", ".join(
            CASTS.get(name, "{}").format(placeholder.format(name=name, number=number))
            for number, name in enumerate(self.columns, 1)
        )
        suffix = " ON CONFLICT DO NOTHING RETURNING 1 AS claimed" if self._is_claim else ""
        return f"INSERT INTO {self._table} ({', '.join(self.columns)}) VALUES ({values}){suffix}"


def _driver(connection: Any, *, is_async: bool) -> tuple[Driver, Any]:
    given = type(connection).__name__
    if hasattr(connection, "fetchone"):
        # The caller may still be reading from this cursor. Django's has its connection in `db`.
        connection = getattr(connection, "db", None) or getattr(connection, "connection", None)
    driver: Driver
    if hasattr(connection, "is_in_transaction"):
        driver = "asyncpg"
    elif hasattr(connection, "exec_driver_sql") or hasattr(connection, "get_bind"):
        driver = "sqlalchemy"
    elif hasattr(connection, "cursor") and hasattr(connection, "commit"):
        driver = "dbapi"
    else:
        raise ConfigError(f"expected the connection of a transaction, not a pool or an engine; got {given}")
    if (driver == "asyncpg" or inspect.iscoroutinefunction(connection.commit)) != is_async:
        kind, package = ("blocking", "quorate") if is_async else ("async", "quorate.aio")
        raise ConfigError(f"this {given} is {kind}; use {package}.outbox or {package}.inbox")
    return driver, connection


def _clause(sql: str) -> object:
    return importlib.import_module("sqlalchemy").text(sql)


def _is_in_transaction(cursor: Any) -> bool:
    """Saves a round trip where psycopg knows the answer. 2 is libpq's `PQTRANS_INTRANS`."""
    return cursor.connection.autocommit is False or bool(cursor.connection.info.transaction_status == 2)


@contextmanager
def _refusing_autocommit() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        cause = error.__cause__ or error  # SQLAlchemy and Django wrap the driver's error
        if NO_ACTIVE_TRANSACTION in (getattr(cause, "sqlstate", None), getattr(cause, "pgcode", None)):
            raise ConfigError(OUTSIDE) from None
        raise


def _as_text(what: str, value: bytes | bytearray) -> str:
    with suppress(UnicodeDecodeError):
        if b"\0" not in value:
            return value.decode()
    raise ConfigError(f"PostgreSQL cannot store {what}: it must be UTF-8 text without NUL")


def _filled(what: str, value: object) -> str:
    if not (checked := text(what, value)):
        raise ConfigError(f"{what} must not be empty")
    return checked


def _workflow_name(workflow: BaseWorkflow[Any, Any]) -> str:
    if not isinstance(workflow, BaseWorkflow):
        raise ConfigError(f"expected a workflow from client.workflow(), not {workflow!r}")
    return workflow.name


def _namespace(queue: Any) -> str:
    link = getattr(queue, "_core", queue)._link
    link.renew()
    return str(link.post("namespace", "null").value())


def message(queue: BaseQueue[Any], value: object, options: Mapping[str, Any]) -> Row:
    name, data = queue_name(queue), bytearray()
    wire = outgoing(queue._codec, value, options, data)
    for field in ("ttl_ms", "deliver_at_ms", "partition"):
        if field in wire:
            raise ConfigError(f"the outbox does not support the option {field.removesuffix('_ms')}")
    key = _as_text("the key", data[slice(*wire.get("key", (0, 0)))])
    if queue._partition is not None and not key and not wire.get("id"):
        raise ConfigError(f"the outbox cannot keep {name!r} bound to a partition; give a key or an id")
    headers = {
        _as_text("a header's name", header.encode()): _as_text(f"header {header!r}", data[slice(*span)])
        for header, span in wire.get("headers", ())
    }
    body, content_type = bytes(data[slice(*wire["body"])]), queue._codec.content_type
    if isinstance(queue, BaseWorkflow) and len(body) > VALUE_BYTES_MAX:
        raise EncodeError(f"the input is longer than {VALUE_BYTES_MAX} bytes")
    readable = None
    if content_type == ANY.content_type:
        with suppress(ConfigError):
            readable = _as_text("the body", body)
    columns = {
        "queue": name,
        "namespace": _namespace(queue),
        "key": key or None,
        "body": readable,
        "body_bytes": body if readable is None else None,
        "content_type": content_type,
        "id": wire.get("id"),
        "subject": wire.get("subject"),
        "headers": json.dumps(headers, ensure_ascii=False) if headers else None,
        "priority": wire.get("priority"),
        "delay": wire.get("delay_ms"),
    }
    return Row("quorate_outbox", columns)


def start(
    workflow: BaseWorkflow[Any, Any], value: object, id: str | None, key: str | bytes | None
) -> tuple[Row, Started]:
    _workflow_name(workflow)
    id = str(uuid.uuid4()) if id is None else _filled("a run's id", id)
    row = message(workflow, value, {"id": id, "key": key})
    return row, Started(id, str(row.columns.get("key", "")).encode(), duplicate=False)


def signal(
    workflow: BaseWorkflow[Any, Any],
    run: str | Started,
    event: str,
    value: object,
    key: str | bytes | None,
    signal_id: str | None,
) -> Row:
    if isinstance(run, Started):
        key, run = run.key, run.id
    blob("key", b"" if key is None else key, data := bytearray())
    columns = {
        "queue": _workflow_name(workflow),
        "namespace": _namespace(workflow),
        "key": _as_text("the key", data) or None,
        "body": json_text(value, "the signal", VALUE_BYTES_MAX),
        "content_type": ANY.content_type,
        "id": None if signal_id is None else text("signal_id", signal_id),
        "run": _filled("a run's id", run),
        "event": _filled("event", event),
    }
    return Row("quorate_outbox", columns)


def claim(what: Claimable) -> Row:
    id = what.idempotency_key if isinstance(what, Received) else what.id if isinstance(what, Step) else what
    return Row("quorate_inbox", {"id": _filled("the id for the inbox", id)}, is_claim=True)
