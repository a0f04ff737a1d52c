"""Workers, their jobs, and transactions."""

from typing import TYPE_CHECKING, cast

from .._codec import T
from .._job import BaseJob, BaseJobs
from .._link import block
from .._results import Committed
from .._transaction import BaseTransaction
from .._worker import BaseWorker, run_all

if TYPE_CHECKING:
    from .client import Client


class Transaction(BaseTransaction):
    """Steps that are applied together or not at all. Each method adds one, and returns the transaction."""

    def commit(self) -> Committed:
        """Applies the steps once. `PreconditionFailedError` names a requirement that was not met."""
        return block(self._commit())


class Job(BaseJob[T]):
    """A message in a handler, whose result settles it. Its lease is extended meanwhile."""

    __slots__ = ()

    def transaction(self) -> Transaction:
        """Starts a transaction that requires the lease. If it is returned, it also acknowledges the job."""
        self._transactions.add(transaction := Transaction(self._source._link))
        return transaction

    def local(self) -> "Client":
        """Returns the client bound to the job's partition, whose keys can change with the acknowledgement."""
        return cast("Client", self._local())

    def reply(self, value: object) -> Transaction:
        """Starts a transaction that answers a request, for the handler to return."""
        return self.transaction().reply(self, value)

    def result(self, value: object) -> Transaction:
        """Starts a transaction that stores the message's result, for the handler to return."""
        return self.transaction().result(self, value)

    def progress(self, value: object) -> None:
        """Stores JSON of at most 1 KiB in the message's status."""
        block(self._progress(value))


class Jobs(BaseJobs[Job[T]]):
    """The messages in a batch handler, in order. Its result settles all of them."""

    def transaction(self) -> Transaction:
        """Starts a transaction. If the handler returns it, it commits with every acknowledgement."""
        return self[0].transaction()


class Worker(BaseWorker):
    """Calls a handler for each message. As a context manager, it runs in the background."""

    _job, _jobs = Job, Jobs

    def run(self) -> None:
        """Runs until `stop`, Ctrl-C or SIGTERM, and lets the handlers finish."""
        block(run_all([self]))

    def stop(self) -> None:
        """Takes no more messages, and waits for the handlers up to the grace period."""
        block(self._stop())

    def __enter__(self) -> "Worker":
        self.start()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        block(self._stop(error))
