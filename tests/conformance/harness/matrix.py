"""Selects the combinations of layout and language that CI runs, and the cluster for each."""

import zlib
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from .layout import Layout
from .quota import AtQuota
from .sharded import InShard, Partitioned, ShardDown

KINDS = {"plain": Layout, "shard": InShard, "partitioned": Partitioned, "down": ShardDown, "quota": AtQuota}
SLICE_LANGUAGES = ("rust", "python", "typescript")


class Site(NamedTuple):
    """Scenarios with the same site share a cluster."""

    layout: str
    # Set by the mark `cluster`: "faults" has three nodes, and "secured" has users.
    purpose: str


def site_of(item: pytest.Item) -> Site | None:
    if "layout" not in item.fixturenames:
        return None
    mark = item.get_closest_marker("cluster")
    return Site(item.callspec.params["layout"], mark.args[0] if mark else "")


def is_in_slice(item: pytest.Item) -> bool:
    """A scenario runs once in each language. Its name decides which language gets which layout."""
    if item.get_closest_marker("full"):
        return False
    if not (site := site_of(item)):
        return True
    language = item.callspec.params.get("language")
    if language not in (None, *SLICE_LANGUAGES):
        return False
    if site.purpose:  # each layout would start another cluster
        return site.layout == "plain"
    draw = zlib.crc32(item.originalname.encode())
    third = "down" if item.get_closest_marker("outage") else ("shard", "quota", "quota")[draw // 3 % 3]
    turn = draw + (SLICE_LANGUAGES.index(language) if language else 0)
    return site.layout == ("plain", "partitioned", third)[turn % 3]


class Sites:
    """Runs one cluster at a time."""

    def __init__(self) -> None:
        self.stack = ExitStack()
        self.site: Site | None = None

    def open(self, site: Site) -> Layout:
        if site != self.site:
            self.close()
            # Otherwise one node, so that a slow machine causes no elections.
            size = 3 if site.purpose == "faults" else 1
            self.layout = self.stack.enter_context(KINDS[site.layout].running(size))
            self.site = site
        return self.layout

    def close(self) -> None:
        self.site = None
        self.stack.close()
