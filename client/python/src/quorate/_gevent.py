"""Waits for native calls under gevent, where blocking the thread would stop every greenlet."""

import os
import sys
from collections.abc import Callable
from typing import Any

from . import _native

# A call that another thread started wakes only that thread's hub.
RECHECK = 0.25


class Watcher:
    """Wakes the greenlets of one hub."""

    def __init__(self, hub: Any) -> None:
        self.inbox, self.pid = _native.Inbox(), os.getpid()
        self._event = sys.modules["gevent.event"].Event
        self._waiters: dict[int, list[Any]] = {}
        self._io = hub.loop.io(self.inbox.fileno(), 1, ref=False)
        self._io.start(self._wake)

    def wait(self, tag: int, done: Callable[[], bool], left: Callable[[], float | None]) -> bool:
        woken, waiters = self._event(), self._waiters.setdefault(tag, [])
        waiters.append(woken)
        try:
            while not done():
                if (timeout := left()) == 0:
                    return False
                woken.wait(min(timeout or RECHECK, RECHECK))
            return True
        finally:
            waiters.remove(woken)
            if not waiters:
                del self._waiters[tag]

    def _wake(self) -> None:
        if self.pid != os.getpid():
            self._io.stop()
            return
        for tag in self.inbox.take():
            for waiter in self._waiters.get(tag, ()):
                waiter.set()


def watcher() -> Watcher | None:
    """That of the current thread, if gevent has turned threads into greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    if not monkey or not monkey.is_module_patched("threading"):
        return None
    hub = sys.modules["gevent"].get_hub()
    found: Watcher | None = getattr(hub, "quorate_watcher", None)
    if not found or found.pid != os.getpid():
        found = hub.quorate_watcher = Watcher(hub)
    return found
