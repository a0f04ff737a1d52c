"""What a handler's result means. Each function returns the argument of the native `worker.finish`."""

import inspect
from functools import partial

from . import errors
from ._failure import describe, stack
from ._job import Call
from ._link import Link, log
from ._message import Outcome, Park, Retry
from ._transaction import BaseTransaction
from ._workflow.failures import Fail, report

Verdict = tuple[object, bytes]

ACK: Verdict = {"settle": "ack"}, b""
# What the handler of a workflow returns. The engine knows how to settle the run.
EXECUTED = object()
FORGOTTEN = (
    "the handler did not use its transaction; add the forgotten `return`, or call commit() or abandon()"
)
LISTED = "the handler returned a list that contains an error or outcome; raise it, or return one outcome"


def of_returned(call: Call, link: Link, result: object) -> Verdict:
    """Raises if the result is a mistake."""
    if result is EXECUTED:
        return "executed", b""
    if isinstance(result, Outcome):
        return {"settle": result._wire()}, b""
    if isinstance(result, BaseException):
        return of_raised(call, result)
    if inspect.isroutine(result) or isinstance(result, type | partial):
        name = getattr(result, "__qualname__", "a function")
        raise errors.ConfigError(f"the handler returned {name} instead of calling it")
    for item in result if isinstance(result, list | tuple | set) else ():
        if isinstance(item, BaseException):  # so is an outcome
            raise errors.ConfigError(LISTED) from item
    if any(one._steps and not one._is_decided and one is not result for one in call.transactions):
        raise errors.ConfigError(FORGOTTEN)
    if isinstance(result, BaseTransaction):
        if result._link.root is not link.root:
            raise errors.ConfigError("a handler must return a transaction of its own client")
        return ACK if result._is_committed else _commit(result)
    if not call.is_batch and result is not None and (job := call.jobs[0]).id and not job._settled:
        try:
            return _commit(BaseTransaction(link).result(job, result))
        except errors.EncodeError as error:  # the work is done, and must not be repeated
            if job._is_step:  # its run needs the result, and would not undo a failed step
                log.error("parking %s, whose result cannot be stored: %s", call, error)
                return {"settle": Park(reason=describe(error))._wire()}, b""
            log.warning("acknowledging %s without its result: %s", call, error)
    return ACK


def _commit(transaction: BaseTransaction) -> Verdict:
    return {"commit": (transaction._unsent(), transaction._link.partition)}, bytes(transaction._data)


def _fail(call: Call, error: Fail) -> Verdict:
    job, (reason, trace) = call.jobs[0], report(error)
    failure = {"of": job._held(), "error": reason, "stack": trace}
    return _commit(BaseTransaction(job._source._link)._add(fail=failure))


def of_undecodable(call: Call, error: errors.DecodeError, policy: str) -> Verdict:
    if len(call.jobs) > 1:
        return of_raised(call, error)
    log.warning("%sing %s: %s", policy, call, error)
    if policy == "discard":  # a plain acknowledgement would make a step succeed
        return _fail(call, Fail(describe(error))) if call.jobs[0]._is_step else ACK
    return {"settle": (Retry if policy == "retry" else Park)(reason=describe(error))._wire()}, b""


def of_raised(call: Call, error: BaseException) -> Verdict:
    if isinstance(error, Outcome):
        return {"settle": error._wire(stack(error))}, b""
    if verdict := transient(error):
        return verdict, b""
    reason = describe(error)
    call.span.fail(error, reason)
    if len(call.jobs) > 1:  # the native worker splits the batch, so that only the faulty messages fail
        return {"again": reason}, b""
    if isinstance(error, Fail):
        return _fail(call, error)
    log.error("the handler failed for %s", call, exc_info=error)
    return {"settle": Retry(reason=reason)._wire(stack(error))}, b""


def transient(error: BaseException) -> object:
    """The verdict for an error that is not the message's fault, or `None`."""
    if any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__):  # not in Python 3.10
        verdicts = [transient(one) for one in error.exceptions]  # type: ignore[attr-defined]
        return verdicts[0] if all(verdicts) else None
    if not isinstance(error, errors.QuorateError):
        return None
    if error.backpressure:
        return {"backpressure": describe(error)}
    if isinstance(error, errors.PreconditionFailedError) and error.unmet:
        return {"conflict": str(error)} if error.unmet.kind == "requirement" else None
    return {"again": describe(error)} if error.reason == errors.NoLeaderError.reason else None
