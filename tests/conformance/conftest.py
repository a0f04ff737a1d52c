"""Runs every scenario with every driver on every layout."""

from contextlib import ExitStack, closing

import pytest

pytest.register_assert_rewrite("harness")

from harness.cluster import HttpError  # noqa: E402
from harness.driver import LANGUAGES, WRONG, Driver  # noqa: E402
from harness.entries import LAYOUTS, Refused, entry_of  # noqa: E402
from harness.matrix import Sites, is_in_slice, site_of  # noqa: E402


def pytest_addoption(parser):
    parser.addoption("--driver", action="append", choices=[*LANGUAGES, *WRONG], help="test only this driver")
    parser.addoption("--layout", action="append", choices=LAYOUTS, help="test only this layout")
    parser.addoption("--slice", action="store_true", help="run only the combinations that CI runs")


def pytest_generate_tests(metafunc):
    if "layout" in metafunc.fixturenames:
        metafunc.parametrize("layout", metafunc.config.getoption("layout") or LAYOUTS, indirect=True)
    if "language" in metafunc.fixturenames:
        left_out = [it for mark in metafunc.definition.iter_markers("without") for it in mark.args]
        chosen = metafunc.config.getoption("driver")
        metafunc.parametrize("language", [it for it in chosen or LANGUAGES if it not in left_out])


def pytest_collection_modifyitems(config, items):
    if config.getoption("slice"):
        config.hook.pytest_deselected(items=[it for it in items if not is_in_slice(it)])
        items[:] = filter(is_in_slice, items)
    items.sort(key=lambda it: site_of(it) or ())


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    """Holds a scenario to its entry."""
    layout = pyfuncitem.funcargs.get("layout")
    if layout and isinstance(layout.entry, Refused):
        with pytest.raises(HttpError, match=r"^PUT queues/") as caught:
            yield
        assert (caught.value.reason, caught.value.details["field"]) == ("INVALID", layout.entry.field)
        return True
    result = yield
    if layout:
        layout.check()
    return result


@pytest.fixture(scope="session")
def sites():
    with closing(Sites()) as sites:
        yield sites


@pytest.fixture
def layout(request, sites):
    entry = entry_of(request.node, request.param)
    layout = sites.open(site_of(request.node))
    with layout.scenario(entry):
        yield layout


@pytest.fixture
def start(layout):
    """Starts a driver, which ends with the test."""

    def start(language, **options):
        driver = Driver(language, layout, **options)
        stack.callback(driver.kill)
        return driver

    with ExitStack() as stack:
        yield start


@pytest.fixture
def client(start, language):
    return start(language)
