"""Opens and closes producers, consumers and running workers."""

from abc import abstractmethod
from collections.abc import Callable, Generator, Iterable
from typing import Any, Generic, TypeVar

from ._link import Link, Op, Resource, deadline_in, log
from .errors import QuorateError

# Seconds that closing waits for the server after Ctrl-C or a cancellation.
HURRY = 2.0


def is_interrupt(cause: BaseException | None) -> bool:
    return cause is not None and not isinstance(cause, Exception | SystemExit | GeneratorExit)


async def close_all(resources: Iterable[Resource], cause: BaseException | None = None) -> None:
    """Closes them concurrently. Raises the first error, unless that would hide `cause`."""
    closing = [one for one in resources if not one._is_inherited() and one in one._link.resources]
    deadline, first = deadline_in(HURRY if is_interrupt(cause) else None), None
    for resource in closing:
        await resource._begin_close(cause)
    for resource in closing:
        try:
            await resource._end_close(deadline)
        except QuorateError as error:
            if cause or first:
                log.warning("while closing: %s", error)
            else:
                first = error
        resource._link.resources.discard(resource)
    if first:
        raise first


class Session(Resource):
    """A producer or consumer."""

    def __init__(self, link: Link, op: str, options: dict[str, Any]) -> None:
        super().__init__(link)
        self._opening = link.start(op, {"id": self._id, **options})
        self._closing: Op | None = None
        link.resources.add(self)

    @abstractmethod
    def _close_op(self) -> Op: ...

    def _start_closing(self) -> Op:
        if self._closing is None:
            # The close must not overtake the open. A cancelled call ends without waiting for the server.
            self._opening.cancel()
            self._opening.done(None)
            self._closing = self._close_op()
        return self._closing

    def _abandon(self) -> None:
        self._link.resources.discard(self)
        self._start_closing()


S = TypeVar("S", bound=Session)


class Opening(Generic[S]):
    """Use it in `async with`, or await it and close the result yourself."""

    def __init__(self, create: Callable[[], S]) -> None:
        self._create = create

    def __await__(self) -> Generator[Any, None, S]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> S:
        session = self._session = self._create()
        try:
            await session._link.wait(session._opening)
            session._opening.value()
        except BaseException:
            session._abandon()
            raise
        return session

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await close_all([self._session], error)
