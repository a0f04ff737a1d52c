"""Generated JSON values come back equal in every client and over HTTP, or their write is refused."""

import json
import math
import random
import struct
import subprocess
from collections.abc import Callable
from typing import Any

import pytest
from harness.common import ENVIRONMENT, PATIENCE, with_query
from harness.driver import LANGUAGES, Driver, fails, messages, publish
from harness.entries import Needs, everywhere
from harness.layout import Layout
from harness.queue import Queue

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.full) for seed in range(1, 4))]
EDGES = [
    *(sign * (2**bits + step) for sign in (1, -1) for bits in (31, 53, 62) for step in (-1, 0, 1, 2)),
    *(-(2**63), 2**63 - 1, 2**63, 2**64 - 1, 1234567890123456789, 1234567890123456800),
    *(0.1, 0.1 + 0.2, 1.0, -0.0, 2.0**53, 2.0**63, 2.0**64, 1e20, 1e21, 1e23, 1e-7),
    *(5e-324, 2.2250738585072014e-308, 1.7976931348623157e308),
    *(None, True, False, 0, "", [], {}, [None], {"": None}, {"__proto__": {"a": 1}}, {"toJSON": 1}),
    *("9007199254740993", '\\":9007199254740993,"', ["\\", 9007199254740993], "\0\u2028\ufeff\uffff"),
]
# Controls and ASCII, Latin-1, combining marks, the rest of the basic plane, and the astral planes.
CODE_POINTS = [
    (0, 0x7F),
    (0x80, 0xFF),
    (0x300, 0x36F),
    (0x370, 0xD7FF),
    (0xE000, 0xFFFF),
    (0x10000, 0x10FFFF),
]


def text(draw: random.Random) -> str:
    return "".join(chr(draw.randint(*draw.choice(CODE_POINTS))) for _ in range(draw.randrange(8)))


def any_float(draw: random.Random) -> float:
    [number] = struct.unpack("d", draw.randbytes(8))
    return number if math.isfinite(number) else 0.0


def value(draw: random.Random, depth: int) -> Any:
    kinds: list[Callable[[], Any]] = [
        lambda: draw.choice(EDGES),
        lambda: draw.randrange(-(2**63), 2**64) >> draw.choice([0, draw.randrange(64)]),
        lambda: any_float(draw),
        lambda: draw.uniform(-1, 1) * 10 ** draw.randrange(-8, 24),
        lambda: text(draw),
    ]
    if depth:
        kinds.append(lambda: [value(draw, depth - 1) for _ in range(draw.randrange(5))])
        kinds.append(lambda: {text(draw): value(draw, depth - 1) for _ in range(draw.randrange(5))})
    return draw.choice(kinds)()


def generate(seed: int, count: int) -> list[Any]:
    draw, deep = random.Random(seed), 2**63 + 1
    for _ in range(50):
        deep = {"in": [deep]}
    return [*EDGES, deep, *(value(draw, 4) for _ in range(count))]


def exact(given: Any) -> Any:
    """Python compares integers with floats exactly, but takes True for 1."""
    if isinstance(given, dict):
        return {key: exact(it) for key, it in given.items()}
    if isinstance(given, list):
        return [exact(it) for it in given]
    return ("bool", given) if isinstance(given, bool) else given


def check(found: list[Any], written: list[Any], path: str) -> None:
    for got, wanted in zip(found, written, strict=True):
        assert exact(got) == exact(wanted), path


def curl(queue: Queue, path: str, bodies: list[str], *flags: str) -> None:
    layout, command = queue.cluster, ["curl"]
    url = f"http://{layout.cluster.nodes[0].http}/v1/{with_query(path, namespace=layout.namespace)}"
    if queue.home and path != "transact":
        flags += ("-H", f"Quorate-Partition: {queue.home}")
    for body in bodies:
        command += ["--silent", "--show-error", "--fail", *flags, "-d", body, url, "--next"]
    subprocess.run(command[:-1], check=True, stdout=subprocess.DEVNULL, env={"PATH": ENVIRONMENT["PATH"]})


@pytest.mark.parametrize("seed", SEEDS)
@everywhere(quota=Needs("publish", "commit"))
def test_messages_are_equal_for_every_writer_and_reader(
    layout: Layout, start: Callable[..., Driver], seed: int
) -> None:
    values, clients = generate(seed, 100 if seed else 20), [start(language) for language in LANGUAGES]
    queues: dict[str, Queue] = {}

    def written_by(writer: str) -> Queue:
        queue = queues[writer] = layout.queue()
        for client in clients:
            queue.http("PUT", f"/subscriptions/{client.name}", {})
        return queue

    escaped, plain = ([json.dumps(it, ensure_ascii=escapes) for it in values] for escapes in (True, False))
    queue = written_by("curl -d")
    curl(queue, f"queues/{queue.name}/messages", plain)
    as_json = ("-H", "Content-Type: application/json")
    queue = written_by("curl with escapes")
    curl(queue, f"queues/{queue.name}/messages", escaped, *as_json)
    queue = written_by("a transaction in curl")
    steps = [{"queue": queue.name, "message": queue.placed({"json": it})} for it in values]
    curl(queue, "transact", [json.dumps({"publish": steps})])

    targets = {it: (written_by(it.name), written_by(f"a transaction in {it.name}")) for it in clients}
    for client, (published, committed) in targets.items():
        client.publish_many(published, messages(values))
        client.commit(*(publish(committed, it) for it in values))

    for writer, queue in queues.items():
        check(queue.values(), values, f"{writer} to HTTP")
        for client in clients:
            client.consumer(queue, subscription=client.name, prefetch=queue.credit_for(len(values)))
            for _ in values:
                client.begin("next", wait_ms=PATIENCE * 1000)
            found = [client.answer().get("value", "undecodable") for _ in values]
            check(found, values, f"{writer} to {client.name}")


@pytest.mark.parametrize("seed", SEEDS)
@everywhere(quota=Needs("request"))
def test_replies_results_and_progress_are_equal(
    layout: Layout, start: Callable[..., Driver], seed: int
) -> None:
    values = generate(seed, 200)
    queues = {start(language): layout.queue().keep_statuses() for language in LANGUAGES}
    for server, queue in queues.items():
        server.worker(queue)
        for client in [it for it in queues if it is not server]:
            client.begin("request", queue=queue.name, value=values, wait_ms=PATIENCE * 1000)
            job = server.finish(server.job(), "reply", value=values)
            check(job["value"], values, f"a request from {client.name} to {server.name}")
            check(client.answer(), values, f"a reply from {server.name} to {client.name}")

        report = random.Random(seed).sample(EDGES, 20)  # at most 1 KiB
        queue.add({"json": 1, "id": "result"}, {"json": 2, "id": "progress"})
        for job in sorted([server.job(), server.job()], key=lambda it: it["value"]):
            if job["id"] == "result":
                server.finish(job, "result", value=values)
            else:
                server.finish(job, "park", reason="kept", progress=report)
        queue.reaches(acknowledged=len(queues), parked=1)
        check(queue.status("result")["result"], values, f"a result from {server.name}")
        check(queue.status("progress")["progress"], report, f"progress from {server.name}")


@pytest.mark.without("rust", reason="a Rust string cannot hold one")
@everywhere
def test_a_lone_surrogate_is_refused(layout: Layout, client: Driver) -> None:
    queue = layout.queue()
    for odd in ("\ud800", ["a\udfffb"], {"\ud83e": 1}):
        with fails("ENCODE"):
            client.publish(queue, odd)
        with fails("ENCODE"):
            client.commit(publish(queue, odd))
    assert queue.values() == []
