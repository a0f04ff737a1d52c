"""Serves a workflow's function, and checks it against unfinished runs."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from .. import _gevent
from .._codec import Codec, Raw
from .._job import BaseJob
from .._link import Link, LoopLink, block, next_id
from .._transaction import BaseQueue
from .._verdict import EXECUTED
from .._wire import convert
from .._worker import BaseWorker
from ..errors import QuorateError
from ..options import WorkflowWorkerOptions
from .execution import Code, Execution
from .results import Mismatch
from .run import Run
from .signatures import input_parameter

# A run spends most of its time waiting for commits, so a worker executes many.
CONCURRENCY = 64


def code_of(function: Callable[..., Awaitable[Any]], input: Codec[Any], result: Codec[Any]) -> Code:
    if input_parameter(function):
        return Code(lambda execution, value: function(Run(execution), value), input, result)
    return Code(lambda execution, _: function(Run(execution)), input, result)


def new_worker(
    kind: type[BaseWorker], link: Link, name: str, code: Code, options: WorkflowWorkerOptions
) -> Any:
    async def execute(job: BaseJob[Any]) -> object:
        dispatcher = job._source
        await Execution(dispatcher.serving_link, (dispatcher._id, job._number), code, job).drive()
        return EXECUTED

    wire = convert(options, WorkflowWorkerOptions, bytearray())
    is_green = not isinstance(link.root, LoopLink) and _gevent.watcher() is not None
    handler = (lambda job: block(execute(job))) if is_green else execute
    worker = kind(link, BaseQueue(name, Raw(), None), {}, handler)
    worker._options |= {"concurrency": CONCURRENCY, **wire, "workflow": True}
    return worker


async def check(link: Link, name: str, code: Code) -> list[Mismatch]:
    found: list[Mismatch] = []
    after: str | None = ""
    while after is not None:
        page, _ = await link.call("workflow", (name, {"unfinished": after}))
        for id, partition in page["runs"]:
            if problem := await _check_run(link, name, code, id, partition):
                found.append(Mismatch(id, problem))
        after = page["next"]
    return found


async def _check_run(link: Link, name: str, code: Code, id: str, partition: int | None) -> str | None:
    number, problem = next_id(), None
    execution = Execution(link.root, (number, 0), code, None)
    try:
        opening = {"open_check": {"check": number, "id": id, "partition": partition}}
        if (await link.call("workflow", (name, opening)))[0]:
            await execution.drive()
    finally:
        with suppress(QuorateError):  # the client is closed
            problem = execution.close_check()
    return None if problem == "stopped" else problem
