"""Builds messages of a chosen shape from the definition of a request, in any encoding."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import cycle, islice
from typing import Any

# Longer arrays repeat their items, which is faster. It is beyond every limit on a count.
DISTINCT_MAX = 70_000
# Within the 16-bit length of Kafka's strings.
OVERLONG_NAME = "x" * 30_000


@dataclass(frozen=True, eq=False)
class Field:
    name: str
    kind: str
    is_array: bool = False
    children: tuple["Field", ...] = ()
    # The value unless a table has one. None leaves the field out; True includes a structure.
    default: Any = None
    number: int = 0


Path = tuple[Field, ...]


@dataclass(frozen=True)
class Names:
    """The values of a field that identifies something."""

    existing: Sequence[Any]
    missing: Callable[[int], Any] = "{:05x}".format

    def distinct(self, count: int) -> list[Any]:
        return [*self.existing[:count], *map(self.missing, range(count - len(self.existing)))]


class Shape(Enum):
    ONE = "one existing item, which must be accepted"
    EMPTY = "no item"
    REPEATED = "one existing item, many times"
    DISTINCT = "the existing items, then missing ones"
    MISSING = "one missing item, many times"
    HOLLOW = "distinct items whose own arrays are empty"
    ORPHANS = "distinct items of a missing parent"
    LONG = "distinct items, where existing names are as long as they may be"
    OVERLONG = "distinct items of a parent whose name is far too long"
    TOGETHER = "distinct items, also in the arrays beside it"


def arrays(path: Path) -> Iterator[Path]:
    if path[-1].is_array:
        yield path
    for child in path[-1].children:
        yield from arrays((*path, child))


def shapes(path: Path) -> Iterator[Shape]:
    yield from (Shape.ONE, Shape.EMPTY, Shape.REPEATED, Shape.DISTINCT, Shape.MISSING)
    if len(list(arrays(path))) > 1:
        yield Shape.HOLLOW
    if any(it.is_array for it in path[:-1]):
        yield Shape.ORPHANS
    if any(it.kind == "string" and not it.is_array for parent in path[:-1] for it in parent.children):
        yield from (Shape.LONG, Shape.OVERLONG)
    if path[1:] and [it for it in path[-2].children if it.is_array][1:2] == [path[-1]]:
        yield Shape.TOGETHER


def label(path: Path) -> str:
    return ".".join(it.name for it in path)


class Encoding(ABC):
    @abstractmethod
    def scalar(self, field: Field, value: Any) -> bytes: ...

    @abstractmethod
    def structure(self, field: Field, members: Sequence[bytes]) -> bytes: ...

    @abstractmethod
    def array(self, field: Field, items: Sequence[bytes]) -> bytes: ...

    def absent(self, field: Field) -> bytes:
        return b""

    def prefix(self, parent: Field, field: Field) -> bytes:
        return b""


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


@dataclass
class Builder:
    """Gives one array its shape. Every other array has at most one item."""

    encoding: Encoding
    value_of: Callable[[Path], Any]
    target: Path
    shape: Shape
    count: int

    def build(self) -> bytes:
        return self.column(self.target[:1], 1)[0]

    def column(self, path: Path, count: int) -> list[bytes]:
        """A field's encoding in each of `count` items, or just once if it is the same in all."""
        field = path[-1]
        is_beside = self.shape is Shape.TOGETHER and field.is_array and path[:-1] == self.target[:-1]
        if path == self.target or is_beside:
            distinct = 1 if self.shape in (Shape.REPEATED, Shape.MISSING) else min(self.count, DISTINCT_MAX)
            return [
                self.encoding.array(field, list(islice(cycle(self.items(path, distinct or 1)), self.count)))
            ]
        if field not in self.target:
            value = self.value_of(path)
            if value == [] or (self.shape is Shape.HOLLOW and field.is_array and self.target[-1] in path):
                return [self.encoding.array(field, [])]
            if value is None:
                return [self.encoding.absent(field)]
        return (
            [self.encoding.array(field, self.items(path, 1))] if field.is_array else self.items(path, count)
        )

    def items(self, path: Path, count: int) -> list[bytes]:
        field = path[-1]
        if not field.children:
            return [self.encoding.scalar(field, it) for it in self.values(path, count)]
        columns = []
        for child in field.children:
            prefix = self.encoding.prefix(field, child)
            if column := [prefix + it for it in self.column((*path, child), count) if it]:
                columns.append(column)
        rows = islice(zip(*map(cycle, columns), strict=True), max(map(len, columns))) if columns else [()]
        return [self.encoding.structure(field, it) for it in rows]

    def values(self, path: Path, count: int) -> list[Any]:
        names = self.value_of(path)
        if not isinstance(names, Names):
            # An array of numbers that is filled beside the target may have no value of its own.
            return [0 if names is None else names]
        if self.target[-1] in path:
            return [names.missing(0)] if self.shape is Shape.MISSING else names.distinct(count)
        # The nearest array above the target, or else the request.
        parent = [self.target[0], *(it for it in self.target[:-1] if it.is_array)][-1]
        if parent in path and self.shape is Shape.ORPHANS:
            return [names.missing(0)]
        if parent in path and self.shape is Shape.OVERLONG and path[-1].kind == "string":
            return [OVERLONG_NAME]
        return names.distinct(count)
