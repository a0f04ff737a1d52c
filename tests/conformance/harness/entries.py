"""What a scenario expects on each layout. README.md describes the entries."""

from dataclasses import dataclass

import pytest

LAYOUTS = ("plain", "shard", "partitioned", "down", "quota")


@dataclass(frozen=True)
class Same:
    """The scenario passes as it is."""


@dataclass(frozen=True)
class Refused:
    """Creating one of its queues is refused as `INVALID`, for this field."""

    field: str


@dataclass(frozen=True)
class Apart:
    """On `down`: its queues have no partition in the shard that is down."""

    why: str


class Needs:
    """On `quota`: exactly these driver commands are refused until the quota is raised."""

    def __init__(self, *ops: str) -> None:
        self.ops = set(ops)


Entry = Same | Refused | Apart | Needs

# Call it to replace single entries: `@everywhere(quota=Needs("publish"))`.
everywhere = pytest.mark.layouts(**dict.fromkeys(LAYOUTS, Same()))
# For a parameter of a scenario that is marked already.
total_order = pytest.mark.layouts(partitioned=Refused("order"), down=Refused("order"))


def entry_of(item: pytest.Item, layout: str) -> Entry:
    entries = {name: it for mark in item.iter_markers("layouts") for name, it in mark.kwargs.items()}
    if entries.keys() != set(LAYOUTS):
        pytest.fail(f"a scenario needs one entry for each of {LAYOUTS}, but has {tuple(entries)}")
    for name, entry in entries.items():
        kinds = {"down": (Apart,), "quota": (Needs,)}.get(name, ())
        if not isinstance(entry, (Same, Refused, *kinds)):
            pytest.fail(f"{entry!r} is not an entry for the layout {name}")
    return entries[layout]
