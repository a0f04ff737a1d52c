import signal
from collections.abc import Generator, Iterator

import pytest

pytest.register_assert_rewrite("harness")

from harness.common import FIGURES, load_image  # noqa: E402
from harness.namespace import Namespace, new_namespace, remove_namespaces  # noqa: E402
from harness.release import Release  # noqa: E402


def pytest_configure() -> None:
    # Fixtures clean up after a KeyboardInterrupt.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)


@pytest.fixture(scope="session", autouse=True)
def cluster() -> Iterator[None]:
    load_image("tools")
    load_image("new")
    yield
    remove_namespaces()


@pytest.fixture
def space() -> Iterator[Namespace]:
    with new_namespace() as space:
        yield space


@pytest.fixture
def release(space: Namespace) -> Release:
    return Release(space)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, None, None]:
    try:
        yield
    except Exception:
        if isinstance(space := item.funcargs.get("space"), Namespace):
            item.add_report_section("call", "cluster", space.describe())
        raise


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    terminalreporter.section("figures")
    for line in FIGURES:
        terminalreporter.line(line)
