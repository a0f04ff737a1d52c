"""Deliberate differences, keyed by their words in docs/from-rabbitmq.md. None may lose a message."""

from collections.abc import Callable
from typing import Any

from .compare import Difference
from .programs import Program, Step


def atomic_commit(difference: Difference) -> bool:
    """Both brokers fail the commit, but RabbitMQ keeps the part that fitted."""
    replies = difference.expected.get("reply"), difference.found.get("reply")
    return (
        "failure" not in difference.found and difference.step.action == "commit" and replies == ([406], [406])
    )


def as_text(value: Any) -> Any:
    """`n` is the only header that programs give both numbers and text."""
    if isinstance(value, dict):
        return {name: str(it) if name == "n" else as_text(it) for name, it in value.items()}
    return [as_text(it) for it in value] if isinstance(value, list) else value


# An excuse accepts a difference. A rewrite makes RabbitMQ act as Quorate should, so the comparison goes on.
EXCUSES: dict[str, Callable[[Difference], bool]] = {
    "**`tx.commit` is atomic** across queues, acknowledgements included.": atomic_commit,
}
REWRITES: dict[str, Callable[[Any], Any]] = {
    '**Headers exchanges compare values as text**, so `1` matches `"1"`.': as_text,
}


def excuse(difference: Difference) -> str | None:
    return next((guide for guide, explains in EXCUSES.items() if explains(difference)), None)


def rewritten(value: Any) -> Any:
    for rewrite in REWRITES.values():
        value = rewrite(value)
    return value


def for_rabbitmq(program: Program) -> Program:
    return [Step(step.action, rewritten(step.fields)) for step in program]
