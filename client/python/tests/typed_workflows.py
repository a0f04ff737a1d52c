"""Only mypy reads this. It reports an `ignore` that is not needed, so each marks a mistake that it finds."""

from functools import partial

import quorate
from quorate import Run, aio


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
