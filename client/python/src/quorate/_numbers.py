"""Notices when reading JSON would round a number that another program wrote."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from decimal import Context, Decimal
from typing import Any

from ._equal import COLLECTIONS, fields

_SHAPE = bytes.maketrans(b"123456789.E+", b"0000000000e-")
_CONTEXT = Context(traps=[])  # the program's own may trap rounding


def require_exact(body: bytes, value: Any) -> None:
    """Raises if `value`, which was decoded from `body`, holds a rounded number."""
    shape = body.translate(_SHAPE)
    # A float holds any 15 digits with an exponent of two.
    if b"0" * 16 not in shape and b"0e000" not in shape and b"0e-000" not in shape:
        return
    literals: list[str] = []
    json.loads(body, parse_float=literals.append, parse_int=literals.append)
    if unfit := {literal for literal in literals if not _fits(literal)}:
        written = Counter(_as_float(literal) for literal in literals if literal not in unfit)
        if not (Counter(_numbers(value)) - written).keys().isdisjoint(map(_as_float, unfit)):
            raise ValueError("a number has more digits than a float holds; read it as a Decimal or an int")


def _as_float(number: str | float) -> Decimal:
    return Decimal(repr(float(number)))


def _fits(literal: str) -> bool:
    """Whether it is a way to print a float: the shortest, or one that is rounded or cut to its length."""
    number = float(literal)
    if repr(number) == literal or _as_float(number) == (exact := Decimal(literal)):
        return True
    error = _CONTEXT.abs(_CONTEXT.subtract(Decimal.from_float(number), exact))
    return number != 0 and error < Decimal(f"1e{exact.as_tuple().exponent}")


def _numbers(value: Any) -> Iterator[Decimal]:
    if isinstance(value, float):
        yield _as_float(value)
    elif isinstance(value, Decimal):  # pydantic reads it through a float
        yield from [] if value.is_nan() else [value]
    elif not isinstance(value, str | int):
        held = value if isinstance(value, (Mapping, *COLLECTIONS)) else fields(value) or {}
        for part in held.values() if isinstance(held, Mapping) else held:
            yield from _numbers(part)
