"""What programs and their results consist of."""

from typing import Any, NamedTuple

Table = dict[str, Any]


class Step(NamedTuple):
    """`action` names a method of the runner. `version` is that of its main request."""

    action: str
    version: int
    fields: Table

    def __str__(self) -> str:
        fields = " ".join(f"{name}={value!r}" for name, value in self.fields.items())
        return f"wait {fields}" if self.action == "wait" else f"{self.action} v{self.version} {fields}"


class Difference(NamedTuple):
    at: int
    step: Step
    field: str
    expected: Any
    found: Any

    @property
    def kind(self) -> str:
        is_named = self.field in ("error", "state", "failure")
        values = f": {self.expected} in Kafka, {self.found} in Quorate" if is_named else ""
        return f"{self.step.action}, {self.field}{values}"


Program = list[Step]
