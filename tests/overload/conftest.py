"""Runs a load, and lists each one's figures after the tests."""

from collections.abc import Callable
from functools import partial

import pytest

from drivers.base import Driver
from harness.scene import Load, Scene, run

SUMMARIES: list[str] = []


@pytest.fixture
def survives(request: pytest.FixtureRequest) -> Callable[[Load, type[Driver]], None]:
    def report(scene: Scene) -> None:
        SUMMARIES.append(f"{request.node.name}: {scene.summary()}")
        print(SUMMARIES[-1])
        for refusal, count in scene.refusals.most_common(5):
            print(f"refused {count} times: {refusal}")

    return partial(run, report=report)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    terminalreporter.section("loads")
    for line in SUMMARIES:
        terminalreporter.line(line)
