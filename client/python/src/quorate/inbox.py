"""Makes a handler's PostgreSQL writes happen once. It takes the same connections as `outbox`."""

from . import _postgres
from ._postgres import Blocking, Claimable

__all__ = ["claim"]


def claim(connection: Blocking, message: Claimable) -> bool:
    """Records a job, a delivery, a workflow's step or an id.

    Returns false if a committed transaction already has. It waits for an open one.
    """
    return _postgres.claim(message).insert(connection)
