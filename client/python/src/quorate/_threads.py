"""Threads for plain handlers. Unlike those of `ThreadPoolExecutor`, a stuck one lets the process exit."""

import queue
import threading
from collections.abc import Callable


class Threads:
    """Starts a thread whenever none is idle. The caller bounds the work."""

    def __init__(self, name: str) -> None:
        self._name = name
        # The class is looked up now, because gevent may replace it after the import.
        self._work: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)

    def submit(self, work: Callable[[], None]) -> None:
        if not self._idle.acquire(blocking=False):
            threading.Thread(target=self._serve, name=self._name, daemon=True).start()
        self._work.put(work)

    def close(self) -> None:
        self._work.put(None)

    def _serve(self) -> None:
        while work := self._work.get():
            work()
            del work  # an idle thread must not keep a message alive
            self._idle.release()
        self.close()  # for the next thread
