"""Describes a failure to the server, which groups messages by that text."""

from itertools import pairwise

from .errors import QuorateError

CAUSES_MAX = 8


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


def _cause(error: BaseException) -> BaseException | None:
    return error.__cause__ if error.__suppress_context__ else error.__context__


def _line(error: BaseException) -> str:
    return f"{type(error).__name__}: {text}" if (text := _text(error)) else type(error).__name__


def _text(error: BaseException) -> str:
    try:
        return " ".join(str(error).split())
    except Exception:  # a broken `__str__` must not keep the message from being settled
        return ""
