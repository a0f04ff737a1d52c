"""Makes native calls and waits for them.

The client is written once, as coroutines over a link. A `LoopLink` suspends them. A plain `Link` blocks the
thread instead, so `block` can run the same coroutines without an event loop.
"""

import asyncio
import itertools
import logging
import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from typing import Any

import msgspec

from . import _gevent, _native
from ._codec import T
from ._wire import dump, seconds
from ._workflow.guards import refuse_client_call
from .errors import ConfigError, ForkedError, _from_wire
from .options import Duration

log = logging.getLogger("quorate")
next_id = itertools.count(1).__next__

# Other calls go on when their caller is interrupted, and end within the client's timeout.
CANCELLABLE = {"consumer.flush", "inspect", "kv", "request", "run.next", "worker.wait", "workflow"}
STEPS_PER_TURN = 64

# By process, because a fork may copy a lock that is held.
_renewing: dict[int, threading.Lock] = {}


def block(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    raise AssertionError("a blocking call was suspended")


def deadline_in(timeout: Duration | None) -> float | None:
    return None if timeout is None else time.monotonic() + seconds("timeout", timeout)


def left(deadline: float | None) -> float | None:
    return None if deadline is None else max(0.0, deadline - time.monotonic())


def _forked() -> ForkedError:
    return ForkedError(f"this was opened before a fork: {ForkedError.action}")


class Op:
    """A native call that has started. Once it is done, `call` is `None` and the reply is set."""

    __slots__ = ("call", "data", "json", "ok", "tag")

    def __init__(self, started: tuple[bool, str, bytes] | _native.Call, tag: int = 0) -> None:
        self.tag = tag
        self.call: _native.Call | None = None
        if isinstance(started, tuple):
            self.ok, self.json, self.data = started
        else:
            self.call = started

    def done(self, timeout: float | None = 0) -> bool:
        if (call := self.call) is not None:
            try:
                reply = call.wait(timeout)
            except _native.Forked:
                raise _forked() from None
            if reply is None:
                return False
            self.ok, self.json, self.data = reply
            self.call = None
        return True

    def cancel(self) -> None:
        if (call := self.call) is not None:
            call.cancel()

    def value(self) -> Any:
        value = msgspec.json.decode(self.json)
        if not self.ok:
            raise _from_wire(value)
        return value


class Link:
    partition: int | None = None
    # Creates the client of `job.local()` from a partition and the job's list of transactions.
    local_client: Callable[[int | None, Any], Any]

    def __init__(self, connect: Callable[[], _native.Engine]) -> None:
        self._connect = connect
        self.is_closed = False
        self.on_fork: Callable[[], None] = lambda: None
        self._reset()
        self._pid = os.getpid()

    def _reset(self) -> None:
        self.engine = self._connect()
        self.resources: set[Resource] = set()

    @property
    def root(self) -> "Link":
        """The link that owns the engine."""
        return self

    def is_forked(self) -> bool:
        return self._pid != os.getpid()

    def renew(self) -> None:
        """Connects anew on the first use after a fork, which copies the engine but not its thread."""
        if self._pid == (pid := os.getpid()):
            return
        with _renewing.setdefault(pid, threading.Lock()):
            if self._pid != pid:
                self._reset()
                self.on_fork()
                if self.is_closed:
                    self.engine.close()
                self._pid = pid

    def post(self, op: str, json: str, data: bytes = b"", inbox: _native.Inbox | None = None) -> Op:
        """Starts a call from any thread. An event loop can wait for it only if it has an inbox."""
        tag = next_id() if inbox else 0
        try:
            return Op(self.engine.call(op, json, data, inbox, tag), tag)
        except _native.Forked:
            raise _forked() from None

    def start(self, op: str, arguments: object, data: bytes | bytearray = b"") -> Op:
        refuse_client_call()
        self.renew()
        return self.post(op, dump(arguments), bytes(data), self._watched_inbox())

    async def call(self, name: str, arguments: object, data: bytes | bytearray = b"") -> tuple[Any, bytes]:
        op = self.start(name, arguments, data)
        try:
            await self.wait(op)
        finally:
            if name in CANCELLABLE:
                op.cancel()
        return op.value(), op.data

    async def wait(self, op: Op, deadline: float | None = None) -> bool:
        if op.call and (watcher := _gevent.watcher()):
            return watcher.wait(op.tag, op.done, lambda: left(deadline))
        return op.done(left(deadline))

    async def cooperate(self) -> None:
        """Keeps a loop of calls that never wait from starving other tasks."""

    def lock(self) -> AbstractAsyncContextManager[None]:
        return _ThreadLock()

    def close(self) -> None:
        self.is_closed = True
        self.resources.clear()
        self.engine.close()
        self.detach()

    def detach(self) -> None:
        """Leaves the event loop, once all calls have been ended."""

    def _watched_inbox(self) -> _native.Inbox | None:
        return watcher.inbox if (watcher := _gevent.watcher()) else None


class BoundLink(Link):
    """Makes the calls of another link in one partition. It has no state of its own."""

    def __init__(self, link: Link, partition: int) -> None:
        self._root, self.partition = link.root, partition

    def __getattr__(self, name: str) -> Any:
        return getattr(self._root, name)

    @property
    def root(self) -> Link:
        return self._root

    def renew(self) -> None:
        self._root.renew()

    def post(self, op: str, json: str, data: bytes = b"", inbox: _native.Inbox | None = None) -> Op:
        return self._root.post(f"{op}@{self.partition}", json, data, inbox)

    async def wait(self, op: Op, deadline: float | None = None) -> bool:
        return await self._root.wait(op, deadline)

    async def cooperate(self) -> None:
        await self._root.cooperate()

    def lock(self) -> AbstractAsyncContextManager[None]:
        return self._root.lock()

    def _watched_inbox(self) -> _native.Inbox | None:
        return self._root._watched_inbox()


class Resource(ABC):
    """Something that its client closes."""

    def __init__(self, link: Link) -> None:
        link.renew()
        self._own_link, self._id, self._pid = link, next_id(), os.getpid()

    @property
    def _link(self) -> Link:
        if self._pid != os.getpid():
            raise _forked()
        return self._own_link

    def _is_inherited(self) -> bool:
        return self._pid != os.getpid()

    @abstractmethod
    async def _begin_close(self, cause: BaseException | None) -> None: ...

    @abstractmethod
    async def _end_close(self, deadline: float | None) -> None: ...


class _ThreadLock:
    """Serves threads in the order in which they arrive."""

    def __init__(self) -> None:
        # Reentrant, so that Ctrl-C just after `acquire` does not lock the main thread out.
        self._pid, self._lock = os.getpid(), threading.RLock()
        self._waiting: list[threading.Event] = []

    async def __aenter__(self) -> None:
        may_pass = not self._waiting or self._lock._is_owned()  # type: ignore[attr-defined]
        if may_pass and self._lock.acquire(blocking=False):
            return
        if self._pid != os.getpid():  # its holder is a thread of the parent
            raise _forked()
        turn = threading.Event()
        self._waiting.append(turn)
        try:
            if self._waiting[0] is not turn:
                turn.wait()
            self._lock.acquire()
        finally:
            self._waiting.remove(turn)
            for following in self._waiting[:1]:
                following.set()

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()


class LoopLink(Link):
    def _reset(self) -> None:
        super()._reset()
        self._inbox: _native.Inbox | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._waiters: dict[int, list[asyncio.Future[None]]] = {}
        self._steps = 0
        self._detached = False

    async def wait(self, op: Op, deadline: float | None = None) -> bool:
        if op.done():
            return True
        if self._watched_inbox():
            loop, timeout = asyncio.get_running_loop(), left(deadline)
            woken, waiters = loop.create_future(), self._waiters.setdefault(op.tag, [])
            waiters.append(woken)
            timer = None if timeout is None else loop.call_later(timeout, _wake, woken)
            try:
                await woken
            finally:
                if timer:
                    timer.cancel()
                waiters.remove(woken)
                if not waiters:
                    del self._waiters[op.tag]
        # A closed engine is about to end every call.
        return op.done(None if self._detached else 0)

    async def cooperate(self) -> None:
        self._steps += 1
        if self._steps % STEPS_PER_TURN == 0:
            await asyncio.sleep(0)

    def lock(self) -> AbstractAsyncContextManager[None]:
        return asyncio.Lock()

    def detach(self) -> None:
        inbox, self._inbox, self._detached = self._inbox, None, True
        if inbox and self._loop and not self._loop.is_closed():
            self._loop.remove_reader(inbox.fileno())
            self._wake_all(list(self._waiters))

    def _watched_inbox(self) -> _native.Inbox | None:
        loop = asyncio.get_running_loop()
        if loop is not self._loop and not self._detached:
            if self._loop:
                raise ConfigError("the client belongs to another event loop; create a client in each loop")
            inbox = self._inbox = _native.Inbox()
            loop.add_reader(inbox.fileno(), lambda: self._wake_all(inbox.take()))
            self._loop = loop
        return self._inbox

    def _wake_all(self, tags: list[int]) -> None:
        for tag in tags:
            for waiter in self._waiters.get(tag, ()):
                _wake(waiter)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
