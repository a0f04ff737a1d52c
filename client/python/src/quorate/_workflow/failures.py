"""The exceptions that end a step or a run."""

from .._failure import describe, stack


class Fail(Exception):
    """A failure that no retry can cure, such as a declined card.

    It fails a step at once. If it leaves the workflow's function, the steps are undone and the run fails.
    In a queue's handler, it parks a message that is not a step.
    """


class StepFailed(Fail):
    """A step or a child has failed for good."""

    step: str
    """Its name with its occurrence, such as `bank#1`."""
    error: str
    """Its last error."""

    def __init__(self, step: str, error: str) -> None:
        super().__init__(step, error)
        self.step, self.error = step, error

    def __str__(self) -> str:
        return f"{self.step} failed: {self.error}"


class EventTimeout(Fail):
    """No signal came in time."""

    event: str

    def __init__(self, event: str) -> None:
        super().__init__(event)
        self.event = event

    def __str__(self) -> str:
        return f'the event "{self.event}" did not come in time'


class Cancelled(BaseException):
    """The run is cancelled. Its waits and all new operations raise this.

    Like asyncio's, it passes `except Exception`, which would skip the undo.
    """


def report(error: BaseException) -> tuple[str, str]:
    """The reason and the stack trace for a journal."""
    reason = describe(error)
    if type(error) in (Fail, StepFailed, EventTimeout):
        reason = reason.removeprefix(f"{type(error).__name__}: ")
    return reason, stack(error)
