"""Only mypy reads this. It reports an `ignore` that is not needed, so each marks a mistake that it finds."""

import sqlite3
from functools import partial

import quorate
from quorate import Run, aio, inbox, outbox


def charge(cents: int, note: str = "") -> str:
    return note


async def refund(cents: int) -> None: ...
def release(sku: str) -> None: ...


async def operations(run: Run, typed: quorate.Workflow[int, str], bare: quorate.Workflow[None, str]) -> str:
    bank = quorate.Client().queue("bank", int)
    await run.step(charge, 1, undo=refund)
    await run.step(charge, 1, undo=lambda cents: cents + 1)
    await run.step(partial(charge, note="a"), 1, undo=partial(charge, note="b"))
    await run.step(refund, 1, undo=bank)
    await run.step(bank, 1, undo=refund)
    await run.step(charge, 1, undo=release)  # type: ignore[arg-type]
    await run.step(refund, 1, undo=release)  # type: ignore[arg-type]
    await run.step(bank, 1, undo=release)  # type: ignore[arg-type]
    await run.child(typed)  # type: ignore[arg-type]
    return await run.child(typed, 1, undo=refund) + await run.child(bare)


async def starts(client: quorate.Client, other: aio.Client, bare: quorate.Workflow[None, str]) -> None:
    bare.start()
    client.workflow("untyped").start()
    client.workflow("typed", int, str).start(1)
    client.workflow("typed", int, str).start()  # type: ignore[call-arg]
    await other.workflow("typed", int, str).start()  # type: ignore[call-arg]


async def rows(connection: sqlite3.Connection, client: aio.Client, job: quorate.Job[int]) -> None:
    bank, typed = client.queue("bank", int), client.workflow("typed", int, str)
    outbox.add(connection, bank, quorate.Message(1), key="anna")
    outbox.signal(connection.cursor(), typed, outbox.start(connection, typed, 1), "paid")
    inbox.claim(connection, job)
    outbox.add(connection, bank, "1")  # type: ignore[misc]
    outbox.add(connection, bank, 1, ttl=1)  # type: ignore[call-arg]
    outbox.start(connection, typed, "1")  # type: ignore[misc]
    outbox.start(connection, typed)  # type: ignore[arg-type]
    await aio.outbox.add(connection, bank, 1)  # type: ignore[arg-type]
