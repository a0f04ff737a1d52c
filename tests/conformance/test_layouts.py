"""The layouts are what they claim to be, and no scenario can leave one out."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest
from harness.driver import Driver, fails, publish
from harness.entries import Apart, Needs, Same, entry_of, everywhere
from harness.layout import KEYS, Layout
from harness.matrix import site_of

# The shard of each partition of the namespace.
SHARDS = {"plain": [0], "shard": [1], "partitioned": [1, 2, 1, 2], "down": [1, 2, 1, 3], "quota": [0]}


@everywhere(quota=Needs("finish"))
def test_a_step_crosses_what_the_layout_claims(
    layout: Layout, client: Driver, request: pytest.FixtureRequest
) -> None:
    name = site_of(request.node).layout
    source, target = layout.queue().fill(1), layout.queue()
    client.worker(source)
    job = client.finish(client.job(), "commit", steps=[publish(target, 2)])
    target.reaches(published=1)
    stored = [len(it) for it in target.by_partition()]
    expected = {"partitioned": (1, [0, 0, 1, 0]), "down": (1, [0, 0, 1])}.get(name, (None, [1]))
    assert (job.get("partition"), stored) == expected
    assert layout.shards == SHARDS[name]


@pytest.mark.outage
@everywhere
def test_a_read_of_all_partitions_fails_if_one_is_down(
    layout: Layout, start: Callable[..., Driver], language: str
) -> None:
    queue = layout.spread().add({"json": 1, "id": "report", "key": KEYS[1]})
    is_down = KEYS[-1] not in layout.keys
    client = start(language, timeout_ms=1500) if is_down else start(language)
    for op, field, value in [("stats", "ready", 1), ("status", "state", "ready")]:
        if is_down:
            with fails("NO_LEADER", "TIMEOUT"):
                client.call(op, queue=queue.name, id="report")
        else:
            assert client.call(op, queue=queue.name, id="report")[field] == value


@pytest.mark.parametrize(
    "marks",
    [
        [],
        [pytest.mark.layouts(plain=Same(), shard=Same(), partitioned=Same(), down=Same())],
        [everywhere(quota=None)],
        [everywhere(partitioned=Apart("only for down"))],
        [everywhere(unknown=Same())],
    ],
)
def test_a_scenario_without_an_entry_for_each_layout_fails(marks: list[pytest.MarkDecorator]) -> None:
    with pytest.raises(pytest.fail.Exception, match="entry"):
        entry_of(SimpleNamespace(iter_markers=lambda _: marks), "plain")
