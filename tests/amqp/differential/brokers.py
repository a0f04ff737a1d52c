"""The two brokers of a comparison."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from harness.broker import running

from .rabbitmq import MEMORY, rabbitmq
from .runner import declare_barrier
from .search import Ports


@contextmanager
def brokers(against_itself: bool = False) -> Iterator[Ports]:
    with ExitStack() as stack:
        reference = subject = stack.enter_context(rabbitmq())
        if not against_itself:
            subject = stack.enter_context(running(1, parent=MEMORY)).nodes[0].port
        declare_barrier(reference)
        declare_barrier(subject)
        yield Ports(reference, subject)
