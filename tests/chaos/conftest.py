import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fixed-seeds", default="50", help="how many seeds each corrected worker must pass")
