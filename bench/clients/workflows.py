"""Measures durable workflows in one process, and prints a line of JSON. README.md has the method."""

import argparse
import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import quorate

STEPS = 10
Figures = dict[str, float]


def resident_mib() -> float:
    status = Path("/proc/self/status").read_text()
    return round(int(status.split("VmRSS:")[1].split()[0]) / 1024, 1)


async def steps_per_second(one_run: Callable[[], Awaitable[Any]], runs: int, seconds: float) -> Figures:
    async def repeat(duration: float) -> int:
        end, count = time.monotonic() + duration, 0
        while time.monotonic() < end:
            assert await one_run() == STEPS
            count += STEPS
        return count

    await asyncio.gather(*(repeat(seconds / 5) for _ in range(runs)))
    began = time.monotonic()
    steps = sum(await asyncio.gather(*(repeat(seconds) for _ in range(runs))))
    return {"rate": round(steps / (time.monotonic() - began))}


async def on_dbos(address: str, runs: int, seconds: float) -> Figures:
    from dbos import DBOS

    pool = {"pool_size": runs + 8, "max_overflow": 0}
    DBOS(
        config={
            "name": "bench",
            "system_database_url": address,
            "db_engine_kwargs": pool,
            "sys_db_pool_size": runs + 8,
            "log_level": "ERROR",
        }
    )

    @DBOS.step()
    def increment(number: int) -> int:
        return number + 1

    @DBOS.workflow()
    def count(steps: int) -> int:
        number = 0
        for _ in range(steps):
            number = increment(number)
        return number

    with ThreadPoolExecutor(runs) as threads:
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(threads, DBOS.launch)
        figures = await steps_per_second(lambda: loop.run_in_executor(threads, count, STEPS), runs, seconds)
        await loop.run_in_executor(threads, DBOS.destroy)
    return figures


async def increment(number: int) -> int:
    return number + 1


async def count(run: quorate.Run, steps: int) -> int:
    """With no steps, it waits instead."""
    if steps == 0:
        await run.event("never")
    number = 0
    for _ in range(steps):
        number = await run.step(increment, number)
    return number


async def on_quorate(address: str, mode: str, size: int, seconds: float) -> Figures:
    async with quorate.aio.Client(address) as client:
        name = f"{mode}-{size}"
        workflow = client.workflow(name)(count)
        await workflow.create()
        workflow.worker().start()

        async def one_run(steps: int = STEPS) -> int:
            return await workflow.result(await workflow.start(steps))

        if mode == "runs":
            return await steps_per_second(one_run, size, seconds)
        if mode == "steps":
            await one_run()
            began = time.monotonic()
            assert await one_run(size) == size
            return {"rate": round(size / (time.monotonic() - began)), "rss_mib": resident_mib()}
        for _ in range(size // 1000):
            await client.queue(name).publish_many([0] * 1000)
        while (await workflow.counts())["waiting"] < size:
            await asyncio.sleep(0.5)
        return await steps_per_second(one_run, 32, seconds) | {"rss_mib": resident_mib()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("system", choices=["quorate", "dbos"])
    parser.add_argument("address")
    parser.add_argument("mode", choices=["runs", "steps", "waiting"])
    parser.add_argument("size", type=int)
    parser.add_argument("--seconds", type=float, default=10)
    args = parser.parse_args()
    if args.system == "dbos":
        work = on_dbos(args.address, args.size, args.seconds)
    else:
        work = on_quorate(args.address, args.mode, args.size, args.seconds)
    print(json.dumps(asyncio.run(work)))


if __name__ == "__main__":
    main()
