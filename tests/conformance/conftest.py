"""Runs every scenario with every driver."""

from contextlib import ExitStack

import pytest

pytest.register_assert_rewrite("harness")

from harness.cluster import running  # noqa: E402
from harness.driver import LANGUAGES, WRONG, Driver  # noqa: E402


def pytest_addoption(parser):
    parser.addoption("--driver", action="append", choices=[*LANGUAGES, *WRONG], help="test only this driver")


def pytest_generate_tests(metafunc):
    if "language" in metafunc.fixturenames:
        left_out = [it for mark in metafunc.definition.iter_markers("without") for it in mark.args]
        chosen = metafunc.config.getoption("driver")
        marks = {} if chosen else {"asyncio": pytest.mark.full}
        names = [it for it in chosen or LANGUAGES if it not in left_out]
        metafunc.parametrize("language", [pytest.param(it, marks=marks.get(it, ())) for it in names])


@pytest.fixture(scope="session")
def cluster():
    """One node, so that a slow machine causes no elections. Modules with faults override it."""
    with running(1) as cluster:
        yield cluster


@pytest.fixture
def start(cluster):
    """Starts a driver, which ends with the test."""

    def start(language, **options):
        driver = Driver(language, cluster, **options)
        stack.callback(driver.kill)
        return driver

    with ExitStack() as stack:
        yield start


@pytest.fixture
def client(start, language):
    return start(language)
