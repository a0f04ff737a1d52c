"""Shares SIGINT and SIGTERM between running workers and the program around them."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from types import FrameType
from typing import Any


@dataclass(eq=False)
class Listener:
    stop: Callable[[], None]
    is_signalled: bool = False
    deferred: BaseException | None = None


# Those in the main thread. Tasks may overlap them.
_listeners: list[Listener] = []
_installed: dict[int, "partial[None]"] = {}


@contextmanager
def listen(stop: Callable[[], None]) -> Iterator[Listener]:
    listener = Listener(stop)
    if threading.current_thread() is not threading.main_thread():
        yield listener
        return
    _listeners.append(listener)
    for number in {signal.SIGINT, signal.SIGTERM} - _installed.keys():
        previous = signal.getsignal(number)
        _installed[number] = partial(_on_signal, signal.SIG_DFL if previous is None else previous)
        signal.signal(number, _installed[number])
    try:
        yield listener
    finally:
        if listener in _listeners:  # not after a fork
            _listeners.remove(listener)
        if not _listeners:
            _restore()
    if listener.deferred:
        raise listener.deferred


def _on_signal(previous: Any, number: int, frame: FrameType | None) -> None:
    if not _listeners:  # the program saved this handler, and put it back after the workers had ended
        signal.signal(number, previous)
        signal.raise_signal(number)
        return
    _restore()  # a second signal has its usual effect
    for listener in _listeners:
        listener.is_signalled = True
        listener.stop()
    if callable(previous) and not _is_default(previous):
        try:
            previous(number, frame)
        except (SystemExit, KeyboardInterrupt) as error:  # the handlers finish first
            _listeners[0].deferred = error


def _is_default(handler: Any) -> bool:
    """Python's and `asyncio.run`'s own handlers of Ctrl-C would only interrupt the workers."""
    module = getattr(getattr(handler, "func", None), "__module__", "")
    return handler is signal.default_int_handler or module == "asyncio.runners"


def _restore() -> None:
    while _installed:
        number, handler = _installed.popitem()
        previous = handler.args[0]
        if signal.getsignal(number) is handler:  # the program may have set its own since
            signal.signal(number, previous)


# A process that a handler forks must still end on SIGTERM.
os.register_at_fork(after_in_child=_restore)
os.register_at_fork(after_in_child=_listeners.clear)
