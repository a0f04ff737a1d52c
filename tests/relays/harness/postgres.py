"""A private PostgreSQL server and a pooler, on loopback."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
from conformance.harness.cluster import ADDRESSES
from conformance.harness.common import until

PASSWORD = "s3cret pass"
BINARIES = "usr/lib/postgresql/15/bin"


def free_port() -> int:
    return int(next(ADDRESSES).split(":")[1])


def answers(url: str) -> bool:
    try:
        psycopg.connect(url, connect_timeout=5).close()
    except psycopg.OperationalError:
        return False
    return True


class Database:
    def __init__(self, port: int, name: str) -> None:
        self.port, self.name = port, name
        self.url = f"postgresql://postgres@127.0.0.1:{port}/{name}"

    def connect(self, **options: Any) -> psycopg.Connection[Any]:
        return psycopg.connect(self.url, **options)

    def sql(self, statement: str, parameters: Sequence[object] | None = None) -> list[tuple[Any, ...]]:
        with self.connect(autocommit=True) as connection:
            cursor = connection.execute(statement.encode(), parameters)
            return cursor.fetchall() if cursor.description is not None else []

    def insert(self, queue: str, **columns: object) -> None:
        names, places = ", ".join(["queue", *columns]), ", ".join(["%s"] * (len(columns) + 1))
        self.sql(f"INSERT INTO quorate_outbox ({names}) VALUES ({places})", [queue, *columns.values()])

    def errors(self) -> list[str | None]:
        return [error for (error,) in self.sql("SELECT error FROM quorate_outbox ORDER BY serial")]

    def await_rows(self, count: int) -> None:
        until(f"{count} rows", lambda: self.sql("SELECT count(*) FROM quorate_outbox") == [(count,)])


class Postgres:
    """The role `postgres` needs no password. All others need theirs."""

    def __init__(self, home: Path, settings: str) -> None:
        self.home, self.port = home, free_port()
        self.admin = Database(self.port, "postgres")
        # PostgreSQL refuses to run as root, and another user may not reach the build directory.
        self.user = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
        os.chown(home, self.user.pw_uid, -1)
        unpacked = Path(os.environ["RELAYS_WORK"]) / "servers"
        for part in ["usr/lib", "usr/sbin", "usr/share/postgresql"]:
            shutil.copytree(unpacked / part, home / part, True, shutil.ignore_patterns("bitcode"))
        options = ["--username=postgres", "--encoding=UTF8", "--no-locale", "--no-sync", "data"]
        assert self.spawn(f"{BINARIES}/initdb", *options).wait() == 0, (home / "log").read_text()
        self.write("data/pg_hba.conf", "host all postgres all trust\nhost all all all scram-sha-256\n")
        self.write("data/postgresql.conf", f"port={self.port}\nunix_socket_directories=''\n{settings}")

    def write(self, name: str, text: str) -> None:
        path = self.home / name
        path.write_text(text)
        path.chmod(0o600)
        os.chown(path, self.user.pw_uid, -1)

    def spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        libraries = ":".join(map(str, self.home.glob("usr/lib/*-linux-gnu")))
        with (self.home / "log").open("a") as log:
            return subprocess.Popen(
                [self.home / program, *arguments],
                cwd=self.home,
                env={"LD_LIBRARY_PATH": libraries},
                user=self.user.pw_uid,
                stdout=log,
                stderr=log,
            )

    def start(self) -> None:
        self.process = self.spawn(f"{BINARIES}/postgres", "-D", "data", "-h", "127.0.0.1")
        until("PostgreSQL", lambda: self.process.poll() is not None or answers(self.admin.url))
        assert self.process.poll() is None, (self.home / "log").read_text()

    def crash(self) -> None:
        """Stops it without a checkpoint. Commits that are not flushed are lost."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()

    def create_database(self, options: str = "") -> Database:
        name = f"test_{uuid.uuid4().hex}"
        self.admin.sql(f"CREATE DATABASE {name} {options}")
        return Database(self.port, name)

    @contextmanager
    def pooler(self, database: Database) -> Iterator[Database]:
        """PgBouncer in transaction mode, with fewer server connections than two relays open."""
        pooled = Database(free_port(), database.name)
        self.write("users.txt", '"postgres" ""\n')
        self.write(
            "pgbouncer.ini",
            f"[databases]\n* = host=127.0.0.1 port={self.port}\n"
            f"[pgbouncer]\nlisten_addr=127.0.0.1\nlisten_port={pooled.port}\nunix_socket_dir=\n"
            "auth_type=trust\nauth_file=users.txt\n"
            "pool_mode=transaction\ndefault_pool_size=2\nserver_round_robin=1\n",
        )
        with self.spawn("usr/sbin/pgbouncer", "pgbouncer.ini") as process:
            try:
                until("PgBouncer", lambda: answers(pooled.url))
                yield pooled
            finally:
                process.kill()


@contextmanager
def running(settings: str = "") -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory(prefix="quorate-test-") as home:
        server = Postgres(Path(home), settings)
        server.start()
        try:
            yield server
        finally:
            server.crash()
