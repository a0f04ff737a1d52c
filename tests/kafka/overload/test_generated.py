"""No request takes unbounded time or memory, or stalls another namespace. `-s` shows each measurement."""

import pytest

from harness.broker import running

from . import of_grpc, of_http
from .bench import Bench
from .of_kafka import KEYS, KafkaRequest
from .shapes import Shape, arrays, label, shapes

NATIVE = {it.root.name: it for it in (*of_http.requests(), *of_grpc.requests())}
NAMES = [*KEYS, *NATIVE]
SLICE = [
    ("DescribeConfigs", "Resources", Shape.REPEATED),
    ("ShareFetch", "ForgottenTopicsData", Shape.TOGETHER),
    ("ShareAcknowledge", "Topics.Partitions", Shape.HOLLOW),
    ("OffsetFetch", "Groups.Topics.PartitionIndexes", Shape.REPEATED),
    ("OffsetCommit", "Topics.Partitions", Shape.OVERLONG),
    ("transact", "put", Shape.DISTINCT),
    ("Kv.Get", "keys", Shape.REPEATED),
]


@pytest.fixture(scope="module")
def bench():
    with running(1, "--threads", "2") as cluster, Bench(cluster) as bench:
        yield bench


@pytest.fixture(scope="module")
def advertised(bench):
    listed = bench.neighbour.link.call("ApiVersions", 0).api_keys
    return {it.api_key: range(it.min_version, it.max_version + 1) for it in listed}


def cases(name, advertised):
    """Each array in the newest version that has it, and again wherever names replace ids."""
    if name in NATIVE:
        requests = [NATIVE[name]]
    else:
        requests = [KafkaRequest(name, it) for it in reversed(advertised[KEYS[name]])]
    seen = set()
    for request in requests:
        for path in arrays((request.root,)):
            kinds = {it.kind for parent in path[1:] for it in parent.children}
            key = label(path), "uuid" in kinds and "string" not in kinds
            if key not in seen:
                seen.add(key)
                yield from ((request, path, it) for it in shapes(path))
            elif request is requests[-1]:
                # The oldest version has another encoding, and may be translated.
                yield from ((request, path, it) for it in (Shape.ONE, Shape.REPEATED))


def check(bench, chosen):
    found = [it for case in chosen for it in bench.offences(*case)]
    assert not found, "\n".join(found)


def test_every_advertised_request_has_a_generator(advertised):
    assert set(advertised) == set(KEYS.values())


@pytest.mark.parametrize("name", NAMES)
def test_generated_requests_are_accepted(bench, advertised, name):
    """Otherwise the other shapes would measure only an early refusal."""
    check(bench, [it for it in cases(name, advertised) if it[2] is Shape.ONE])


@pytest.mark.parametrize(("name", "array", "shape"), SLICE)
def test_a_slice_of_the_shapes(bench, advertised, name, array, shape):
    check(bench, [next(it for it in cases(name, advertised) if (label(it[1][1:]), it[2]) == (array, shape))])


@pytest.mark.full
@pytest.mark.parametrize("name", NAMES)
def test_every_shape(bench, advertised, name):
    check(bench, [it for it in cases(name, advertised) if it[2] is not Shape.ONE])
