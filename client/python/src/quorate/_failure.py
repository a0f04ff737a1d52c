"""Describes a failure to the server, which groups messages by its reason."""

import traceback
from itertools import pairwise

from .errors import QuorateError

CAUSES_MAX = 8
STACK_BYTES_MAX = 4096
PART_BYTES_MAX = 768


def describe(error: BaseException) -> str:
    """One line: `Type: message; caused by Type: message`."""
    chain = [error]
    while len(chain) <= CAUSES_MAX and (cause := _cause(chain[-1])) is not None:
        if any(cause is earlier for earlier in chain):
            break
        chain.append(cause)
    lines = [_line(error)]
    for outer, cause in pairwise(chain):
        if not (isinstance(outer, QuorateError) and _text(cause) in _text(outer)):  # ours quote their cause
            lines.append(_line(cause))
    return "; caused by ".join(lines).encode(errors="replace").decode()


def stack(error: BaseException) -> str:
    """The usual traceback. To fit, each exception in it loses its outer frames first."""
    for frames in (32, 16, 8, 4, 2, 1):
        parts = [part.encode(errors="replace") for part in traceback.format_exception(error, limit=-frames)]
        if len(whole := b"".join(parts)) > STACK_BYTES_MAX:
            whole = b"".join(map(_shortened, parts))
        if len(whole) <= STACK_BYTES_MAX:
            break
    return whole[-STACK_BYTES_MAX:].decode(errors="ignore")


def _shortened(part: bytes) -> bytes:
    return part if len(part) <= PART_BYTES_MAX else part[:PART_BYTES_MAX] + b"...\n"


def _cause(error: BaseException) -> BaseException | None:
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _line(error: BaseException) -> str:
    return f"{type(error).__name__}: {text}" if (text := _text(error)) else type(error).__name__


def _text(error: BaseException) -> str:
    try:
        return " ".join(str(error).split())
    except Exception:  # a broken `__str__` must not keep the message from being settled
        return ""
