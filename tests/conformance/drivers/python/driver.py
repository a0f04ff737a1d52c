"""The driver of `quorate.Client`, or with --asyncio of `quorate.aio.Client`."""

import asyncio
import inspect
import json
import sys
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Sequence
from concurrent.futures import Future, wait
from functools import partial
from typing import Any

import quorate

IS_ASYNC = "--asyncio" in sys.argv
output = threading.Lock()


class HandlerError(Exception):
    pass


ODD = {"error": HandlerError("returned"), "function": print, "class": quorate.Retry, "nan": float("nan")}
ODD |= {"errors": [None, HandlerError("listed")], "outcomes": [None, quorate.Park("listed")]}


def emit(**line):
    with output:
        print(json.dumps(line, default=lambda data: b64encode(data).decode()), flush=True)


async def done(result):
    """The two APIs differ only in whether results are awaited."""
    return await result if inspect.isawaitable(result) else result


def blocking(coroutine):
    """Nothing suspends, so the blocking client runs without an event loop, as it does for its users."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise RuntimeError("the blocking client has suspended")


def options(given, *names):
    """Selects arguments, with durations in seconds."""
    durations = {name: given[f"{name}_ms"] / 1000 for name in names if f"{name}_ms" in given}
    return {name: given[name] for name in names if name in given} | durations


def fields(value, *names):
    return {name: getattr(value, name) for name in names}


def placed(value: Any, *names: str) -> dict[str, Any]:
    return fields(value, *names) | ({} if value.partition is None else fields(value, "partition"))


def describe(message):
    metadata = fields(message, "id", "key", "subject", "headers", "priority", "event", "timed_out")
    return placed(message, "position", "token", "attempt", "value") | metadata


def status(found: quorate.Status | None) -> dict[str, Any] | None:
    return found and fields(found, "state", "attempt", "outcome", "result", "progress")


async def commit(tx: Any) -> dict[str, Any]:
    result = await done(tx.commit())
    return {"positions": [it.position for it in result.published]} | fields(result, "versions", "outcomes")


def lease(command: dict[str, Any]) -> tuple[int | None, int]:
    return command.get("partition"), command["token"]


def only(given):
    return given[0] if isinstance(given, Sequence) else given


def failure(error):
    return {"error": fields(error, "reason", "action", "retryable", "details") | {"message": str(error)}}


def message(given, codec=None):
    meta = options(given, "id", "subject", "priority", "delay", "ttl", "partition")
    if "key" in given:
        meta["key"] = b64decode(given["key"])
    if "headers" in given:
        meta["headers"] = {name: b64decode(value) for name, value in given["headers"].items()}
    return quorate.Message(b64decode(given["value"]) if codec == "bytes" else given["value"], **meta)


def announcer(step: str) -> Any:
    return lambda value: emit(job={"step": step, "value": value})


def book(order: Any) -> None:
    step = quorate.current_step()
    step.transaction.publish(step.client.queue(order["sales"]), step.run_id, key=order["customer"])


async def checkout(run: quorate.Run, order: Any) -> Any:
    reserve, release, refund, remind = map(announcer, ("reserve", "release", "refund", "remind"))
    await run.all(run.step(reserve, sku, name="reserve", undo=release) for sku in order["skus"])
    receipt = await run.step(order["bank"], order["cents"], name="bank", key=order["customer"], undo=refund)
    while not await run.event("payment"):
        await run.step(remind, run.id, name="remind")
    await run.step(book, order)
    return receipt


def charge(job: Any) -> Any:
    if job.value < 0:
        raise quorate.Fail("declined")
    return {"charged": job.value}


class Driver:
    def __init__(self, given):
        settings = options(given, "endpoints", "namespace", "timeout", "token", "user", "password")
        self.client = (quorate.aio if IS_ASYNC else quorate).Client(**settings)
        self.producer, self.consumer, self.held, self.jobs = None, None, {}, {}

    def queue(self, command):
        return self.client.queue(
            command["queue"], {"text": str, "bytes": bytes}.get(command.get("codec"), Any)
        )

    def client_for(self, command: dict[str, Any]) -> Any:
        return self.client.partition(command["partition"]) if "partition" in command else self.client

    async def run(self, command):
        queue = self.queue(command) if "queue" in command else None
        match command["op"]:
            case "create":
                return await done(queue.create(**options(command, "order", "lease", "partitions", "shards")))
            case "stats":
                return fields(await done(queue.stats()), "length", "ready", "leased", "parked")
            case "delete":
                await done(queue.delete())
            case "status":
                return status(await done(queue.status(command["id"])))
            case "wait":
                return status(await done(queue.wait(command["id"], command["wait_ms"] / 1000)))
            case "cancel":
                return await done(queue.cancel(command["id"]))
            case "get":
                entry = await done(self.client_for(command).kv.get(command["key"]))
                return entry and fields(entry, "value", "version")
            case "producer":
                self.producer = await done(queue.producer(**options(command, "session")))
                return self.producer.last_seq
            case "publish":
                batch = [message(it, command.get("codec")) for it in command["messages"]]
                return await self.publish(self.producer or queue, batch)
            case "send":
                for given in command["messages"]:
                    await done(self.producer.send(message(given)))
            case "consumer":
                self.consumer = await done(queue.consumer(**options(command, "subscription", "prefetch")))
            case "next":
                delivery = await done(self.consumer.receive(command["wait_ms"] / 1000))
                return delivery and await self.hold(delivery)
            case "settle":
                settle = getattr(self.held[lease(command)], command["outcome"])
                await done(settle(**options(command, "after", "reason")))
            case "extend":
                await done(self.held[lease(command)].extend(**options(command, "by")))
            case "commit":
                return await commit(self.build(self.client_for(command).transaction(), command["steps"]))
            case "request":
                return await done(queue.request(command["value"], timeout=command["wait_ms"] / 1000))
            case "worker":
                self.worker(queue, command).start()
            case "finish":
                self.jobs.pop(lease(command)).set_result(command)
            case "close":
                await done(self.client.close())
            case "checkout":
                self.client.workflow(queue.name)(checkout).worker().start()
            case "bank":
                queue.worker()(charge).start()
            case _:
                return await self.call_run(self.client.workflow(queue.name), command)

    async def call_run(self, workflow: Any, command: dict[str, Any]) -> Any:
        id, key = command["id"], command.get("key")
        match command["op"]:
            case "start_run":
                return (await done(workflow.start(command["value"], id=id, key=key))).duplicate
            case "signal_run":
                return await done(workflow.signal(id, "payment", command["value"], key=key))
            case "cancel_run":
                return await done(workflow.cancel(id, key=key))
            case "run_result":
                return await done(workflow.result(id, key=key))
            case other:
                raise ValueError(f"unknown command {other}")

    def worker(self, queue, command):
        settings = options(command, "prefetch", "session_timeout", "timeout", "on_conflict")
        handler = partial(self.remote_async if IS_ASYNC else self.remote, command.get("stubborn"))
        if "saga_next" in command:
            handler = partial(self.saga_step, command["saga_next"])
        if command.get("batch"):
            return queue.batch_worker(1, **settings)(handler)
        return queue.worker(concurrency=command["concurrency"], **settings)(handler)

    async def publish(self, to, batch):
        try:
            results = (
                [await done(to.publish(*batch))] if len(batch) == 1 else await done(to.publish_many(batch))
            )
        except quorate.errors.PublishError as error:
            results = error.results
        except quorate.QuorateError as error:
            results = [error]
        return [
            failure(it) if isinstance(it, Exception) else placed(it, "position", "duplicate")
            for it in results
        ]

    async def hold(self, delivery):
        self.held[delivery.partition, delivery.token] = delivery
        try:
            return describe(delivery)
        except quorate.errors.DecodeError as error:
            await done(delivery.park(str(error)))
            return {"undecodable": delivery.position}

    def build(self, tx, steps):
        add = {
            "ack": lambda step: tx.ack(self.held[lease(step)]),
            "publish": lambda step: tx.publish(self.queue(step), message(step["message"])),
            "put": lambda step: tx.put(step["key"], b64decode(step["value"])),
            "delete": lambda step: tx.delete(step["key"]),
            "require": lambda step: tx.require_version(step["key"], step["version"]),
            "require_length_below": lambda step: tx.require_length_below(self.queue(step), step["length"]),
            "fan_in": lambda step: tx.fan_in(
                step["key"], step["index"], step["of"], self.queue(step), message(step["message"])
            ),
            "wait_for_event": lambda step: tx.wait_for_event(
                step["key"], step["timeout_ms"] / 1000, self.queue(step), message(step["message"])
            ),
            "fan_in_timeout": lambda step: tx.fan_in_timeout(
                step["key"], step["of"], step["timeout_ms"] / 1000, self.queue(step), message(step["message"])
            ),
            "signal": lambda step: tx.signal(step["key"], step["value"]),
        }
        for step in steps:
            add[step["op"]](step)
        return tx

    def announce(self, job):
        finish = self.jobs[job.partition, job.token] = Future()
        emit(job=describe(job))
        return finish

    def remote(self, stubborn, given):
        job = only(given)
        finish = self.announce(job)
        while not finish.done():
            if job.wait_cancelled(0.01):
                emit(cancelled=job.token)
                if not stubborn:
                    return None
                wait([finish])
        time.sleep(finish.result().get("work_ms", 0) / 1000)
        return blocking(self.outcome(job, finish.result()))

    async def remote_async(self, stubborn, given):
        job = only(given)
        finish = asyncio.wrap_future(self.announce(job))
        try:
            command = await asyncio.shield(finish)
        except asyncio.CancelledError:
            emit(cancelled=job.token)
            if not stubborn:
                raise
            command = await finish
        await asyncio.sleep(command.get("work_ms", 0) / 1000)
        return await self.outcome(job, command)

    async def outcome(self, job, command):
        if "progress" in command:
            await done(job.progress(command["progress"]))
        source = job.local() if command.get("local") else job
        tx = self.build(source.transaction(), command["steps"]) if "steps" in command else None
        match command["outcome"]:
            case "ack" | "forget":
                return None
            case "fail":
                cause = ValueError(command["cause"]) if "cause" in command else None
                raise HandlerError(command["reason"]) from cause
            case "give_up":
                raise quorate.Fail(command["reason"])
            case "crash":
                sys.exit(command["reason"])
            case "reply":
                return job.reply(command["value"])
            case "result":
                return job.result(command["value"])
            case "return":
                return command["value"]
            case "return_odd":
                return ODD[command["kind"]]
            case "commit":
                return tx
            case "commit_inside":
                await done(tx.commit())
                return None
            case "try_commit":
                try:
                    return emit(tried={"ok": await commit(tx)})
                except quorate.QuorateError as error:
                    return emit(tried=failure(error))
            case "abandon":
                return tx.abandon()
        kind = {"retry": quorate.Retry, "snooze": quorate.Snooze, "park": quorate.Park}[command["outcome"]]
        outcome = kind(**options(command, "after", "reason"))
        if command.get("throw"):
            raise outcome
        return outcome

    def saga_step(self, following, job):
        """The saga uses the blocking client."""
        emit(job=describe(job))
        key = job.value["order"]
        local = job.local()
        seen = local.kv.get(key)
        time.sleep(0.05)
        tx = local.transaction().require_unchanged(key, seen)
        tx.put(key, (seen.value if seen else b"") + b"python;")
        return tx.publish(self.client.queue(following), job.value, key=job.key)


async def main():
    driver = Driver(json.loads(sys.stdin.readline()))
    while line := await asyncio.to_thread(sys.stdin.readline) if IS_ASYNC else sys.stdin.readline():
        try:
            emit(ok=await driver.run(json.loads(line)))
        except quorate.QuorateError as error:
            emit(**failure(error))


if IS_ASYNC:
    asyncio.run(main())
else:
    blocking(main())
