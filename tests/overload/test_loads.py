"""Every load through every protocol that can apply it."""

from functools import partial

import pytest

from drivers import DRIVERS
from drivers.kafka import Kafka
from harness import kafka_loads, loads


def through(*methods, least_streams=1):
    cases = [
        pytest.param(kind, method, id=f"{kind.name}-{method}")
        for kind in DRIVERS
        for method in methods
        if kind.supports(method) and kind.streams >= least_streams
    ]
    return pytest.mark.parametrize(("kind", "method"), cases)


def having(method):
    kinds = [kind for kind in DRIVERS if kind.supports(method)]
    return pytest.mark.parametrize("kind", kinds, ids=lambda kind: kind.name)


@through("consume", "follow")
def test_idle(survives, kind, method):
    survives(partial(loads.idle, method=method), kind)


@having("publish")
def test_largest_messages(survives, kind):
    survives(loads.largest_messages, kind)


@having("publish_half")
def test_stalled_uploads(survives, kind):
    survives(loads.stalled_uploads, kind)


@through("consume", "follow", least_streams=2)
def test_unread_on_shared_connection(survives, kind, method):
    survives(partial(loads.unread_backlog, method=method, shared=True), kind)


@through("consume", "follow")
def test_unread_on_many_connections(survives, kind, method):
    survives(partial(loads.unread_backlog, method=method, shared=False), kind)


@having("begin")
def test_open_transactions(survives, kind):
    survives(loads.open_transactions, kind)


@through("publish", "consume", "follow", "watch")
def test_beyond_quota(survives, kind, method):
    survives(partial(loads.beyond_quota, method=method), kind, *loads.FEW_SLOTS)


@having("route")
def test_costly_routing(survives, kind):
    survives(loads.costly_routing, kind)


@pytest.mark.parametrize("load", ["compressed_batches", "wide_fetches", "large_groups"])
def test_kafka(survives, load):
    survives(getattr(kafka_loads, load), Kafka)
