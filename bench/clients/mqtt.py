"""The load generator of bench/mqtt.sh. It encodes its packets beforehand, so it needs little CPU time."""

import argparse
import asyncio
import json
import os
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pika
from amqp.harness import mqtt_packets as packets
from amqp.harness.mqtt_packets import Message, binary, packet

PUBLISHERS, WINDOW, BODY_BYTES, WARMUP_SECONDS = 8, 512, 1024, 3
# Bodies repeat too rarely for the server to compress a batch.
POOL = 4096
PUBACK_BYTES, KEEP_ALIVE_SECONDS = 4, 60
Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def anonymous_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) // 1024


async def cores_used(pids: Sequence[int], seconds: float) -> list[float]:
    before, began = [cpu_seconds(pid) for pid in pids], time.monotonic()
    await asyncio.sleep(seconds)
    took = time.monotonic() - began
    return [(cpu_seconds(pid) - used) / took for pid, used in zip(pids, before, strict=True)]


async def connect(port: int, client_id: str, keep_alive: int = 0) -> Stream:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(packets.encode_connect(client_id, 4, keep_alive=keep_alive, login=("guest", "guest")))
    if (answer := await reader.readexactly(4))[3]:
        raise ConnectionError(f"{client_id} was refused: {answer!r}")
    return reader, writer


class Publishers:
    def __init__(self) -> None:
        heads = (Message("load", os.urandom(BODY_BYTES), 1, id=number + 1) for number in range(POOL))
        self.pool = [packets.publish_head(4, message) + message.payload for message in heads]
        self.confirmed, self.stopping = 0, False

    async def run(self, port: int, client_id: str) -> None:
        reader, writer = await connect(port, client_id)
        sent = confirmed = 0
        while not self.stopping or confirmed < sent:
            if not self.stopping:
                writer.write(b"".join(self.pool[nth % POOL] for nth in range(sent, confirmed + WINDOW)))
                sent = confirmed + WINDOW
            answers = await reader.read(WINDOW * PUBACK_BYTES) or await reader.readexactly(1)
            answers += await reader.readexactly(-len(answers) % PUBACK_BYTES)
            if set(answers[::PUBACK_BYTES]) != {packets.PUBACK << 4}:
                raise ConnectionError(f"expected PUBACK: {answers!r}")
            confirmed += len(answers) // PUBACK_BYTES
            self.confirmed += len(answers) // PUBACK_BYTES
        writer.close()


async def publish(options: argparse.Namespace) -> None:
    parameters = pika.ConnectionParameters("127.0.0.1", options.amqp, heartbeat=0)
    with closing(pika.BlockingConnection(parameters)) as connection:
        channel = connection.channel()
        channel.queue_declare("load", durable=True, arguments={"x-queue-type": "quorum"})
        channel.queue_bind("load", "amq.topic", "load")
        load = Publishers()
        async with asyncio.TaskGroup() as tasks:
            for number in range(PUBLISHERS):
                tasks.create_task(load.run(options.mqtt, f"publisher-{number}"))
            await asyncio.sleep(WARMUP_SECONDS)
            before, began = load.confirmed, time.monotonic()
            cores = await cores_used([os.getpid(), *options.pids], options.seconds)
            rate = (load.confirmed - before) / (time.monotonic() - began)
            load.stopping = True
        stored = channel.queue_declare("load", passive=True).method.message_count
    client_us, *node_us = (share * 1e6 / rate for share in cores)
    report = {"system": options.system, "row": "publish", "msgs_per_second": rate}
    print(
        json.dumps(
            report | {"client_us": client_us, "node_us": node_us, "verified": stored == load.confirmed}
        )
    )


async def idle(options: argparse.Namespace) -> None:
    """Each session has a subscription, and pings as its keep alive requires."""
    connecting, subscribed = asyncio.Semaphore(64), 0

    async def session(number: int) -> None:
        nonlocal subscribed
        async with connecting:
            reader, writer = await connect(options.mqtt, f"device-{number}", KEEP_ALIVE_SECONDS)
            writer.write(packet(packets.SUBSCRIBE, b"\0\1" + binary(f"devices/{number}/down") + b"\1"))
            if (await reader.readexactly(5))[4] != 1:
                raise ConnectionError(f"subscription {number} was refused")
        subscribed += 1
        await asyncio.sleep(KEEP_ALIVE_SECONDS * number / options.sessions)
        while True:
            writer.write(packet(packets.PINGREQ))
            await reader.readexactly(2)
            await asyncio.sleep(KEEP_ALIVE_SECONDS)

    async with asyncio.TaskGroup() as tasks:
        sessions = [tasks.create_task(session(number)) for number in range(options.sessions)]
        while subscribed < options.sessions:
            await asyncio.sleep(0.1)
        await asyncio.sleep(WARMUP_SECONDS)
        share = max(await cores_used(options.pids, 2 * options.seconds))
        memory = max(map(anonymous_mib, options.pids))
        print(json.dumps({"sessions": subscribed, "percent": 100 * share, "mib": memory}))
        for task in sessions:
            task.cancel()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("row", choices=["publish", "idle"])
    parser.add_argument("--system", required=True)
    parser.add_argument("--pids", required=True, type=lambda text: [int(it) for it in text.split(",")])
    for name in "mqtt", "amqp", "seconds", "sessions":
        parser.add_argument(f"--{name}", type=int, required=True)
    options = parser.parse_args()
    asyncio.run(publish(options) if options.row == "publish" else idle(options))


if __name__ == "__main__":
    main()
