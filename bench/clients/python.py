"""Measures the Python client, or pika on a quorum queue of three members, and prints one line of JSON.

publish   confirmed messages per second
pipeline  messages per second that one thread publishes, consumes and acknowledges
memory    resident MiB after 100,000 and after a million messages of the pipeline

Both sides have the same window, prefetch and backlog, and wait for no single confirm or acknowledgement.
Run it with target/python/venv/bin/python, after `client/python/check.sh prepare`.
"""

import argparse
import asyncio
import json
import os
import time
import uuid
from pathlib import Path

BODY = os.urandom(1024)
WINDOW = 1024
PREFETCH = 1024
BATCH = 256
# The pipeline's publisher stays this close to its consumer, so the rate is one that both can sustain.
BACKLOG = 4096
MARKS = {100_000: "rss_mib_100k", 1_000_000: "rss_mib_1m"}


class Meter:
    """Counts finished messages, after a warm-up of a fifth of the time."""

    def __init__(self, mode, seconds):
        self.mode, self.seconds, self.consumes = mode, seconds, mode != "publish"
        self.sent = self.count = 0
        self.first = self.warm = self.result = None
        self.memory = {}

    def has_room(self, messages):
        return not self.consumes or self.sent + messages - self.count <= BACKLOG

    def add(self, messages):
        now = time.monotonic()
        self.count += messages
        self.first = self.first or now
        if self.result:
            return
        if self.mode == "memory":
            for mark, name in MARKS.items():
                if self.count >= mark and name not in self.memory:
                    pages = int(Path("/proc/self/statm").read_text().split()[1])
                    self.memory[name] = round(pages * os.sysconf("SC_PAGE_SIZE") / 2**20, 1)
            if len(self.memory) == len(MARKS):
                self.result = {"rate": round(self.count / (now - self.first)), **self.memory}
        elif not self.warm:
            if now - self.first >= self.seconds / 5:
                self.warm = (now, self.count)
        elif now - self.warm[0] >= self.seconds:
            self.result = {"rate": round((self.count - self.warm[1]) / (now - self.warm[0]))}


async def run_quorate(address, name, meter):
    from quorate import aio

    consumed = asyncio.Event()

    async def publish(producer):
        while not meter.result:
            if not meter.has_room(BATCH):
                consumed.clear()
                await consumed.wait()
                continue
            meter.sent += BATCH
            await producer.publish_many([BODY] * BATCH)
            if not meter.consumes:
                meter.add(BATCH)

    async def consume(queue):
        async with queue.consumer(prefetch=PREFETCH) as consumer:
            async for batch in consumer.batches(BATCH):
                for delivery in batch:
                    assert len(delivery.value) == len(BODY)
                batch.ack_nowait()
                meter.add(len(batch))
                consumed.set()
                if meter.result:
                    break

    async with aio.Client(address) as client:
        queue = client.queue(name, bytes)
        await queue.create(compression="none")
        async with queue.producer(window=WINDOW) as producer:
            publishers = [publish(producer) for _ in range(WINDOW // BATCH)]
            await asyncio.gather(*publishers, *([consume(queue)] if meter.consumes else []))
        await queue.delete()


class Rabbit:
    """Consumes on a second connection, so that flow control does not delay acknowledgements."""

    def __init__(self, address, name, meter):
        import pika
        from pika.adapters.select_connection import IOLoop

        self.pika, self.loop, self.parameters = pika, IOLoop(), pika.URLParameters(address)
        self.name, self.meter, self.persistent = name, meter, pika.BasicProperties(delivery_mode=2)
        self.unconfirmed, self.publisher, self.error = set(), None, None

    def run(self):
        with self.pika.BlockingConnection(self.parameters) as admin:
            arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": 3}
            admin.channel().queue_declare(self.name, durable=True, arguments=arguments)
        self.connect(self.start_publishing)
        if self.meter.consumes:
            self.connect(self.start_consuming)
        self.loop.start()
        with self.pika.BlockingConnection(self.parameters) as admin:
            admin.channel().queue_delete(self.name)
        if self.error:
            raise SystemExit(repr(self.error))

    def connect(self, start):
        def opened(connection):
            connection.channel(on_open_callback=start).add_on_close_callback(self.fail)

        self.pika.SelectConnection(self.parameters, opened, self.fail, self.fail, custom_ioloop=self.loop)

    def fail(self, _, error):
        self.error = error
        self.loop.stop()

    def start_publishing(self, channel):
        self.publisher = channel
        channel.confirm_delivery(self.confirmed, callback=lambda _: self.publish())

    def start_consuming(self, channel):
        channel.basic_qos(
            prefetch_count=PREFETCH, callback=lambda _: channel.basic_consume(self.name, self.delivered)
        )

    def publish(self):
        if self.meter.result:
            return self.loop.stop()
        while len(self.unconfirmed) < WINDOW and self.meter.has_room(1):
            self.publisher.basic_publish("", self.name, BODY, self.persistent)
            self.meter.sent += 1
            self.unconfirmed.add(self.meter.sent)

    def confirmed(self, frame):
        if frame.method.NAME != "Basic.Ack":
            return self.fail(None, frame.method)
        last = frame.method.delivery_tag
        tags = {tag for tag in self.unconfirmed if tag <= last} if frame.method.multiple else {last}
        self.unconfirmed -= tags
        if not self.meter.consumes:
            self.meter.add(len(tags))
        self.publish()

    def delivered(self, channel, method, _, body):
        assert len(body) == len(BODY)
        if method.delivery_tag % BATCH == 0:
            channel.basic_ack(method.delivery_tag, multiple=True)
            self.meter.add(BATCH)
            self.publish()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("broker", choices=["quorate", "rabbitmq"])
    parser.add_argument("address", help="endpoints separated by commas, or an amqp:// URL")
    parser.add_argument("mode", choices=["publish", "pipeline", "memory"])
    parser.add_argument("--seconds", type=float, default=10, help="ignored by memory")
    given = parser.parse_args()
    name, meter = f"bench-{uuid.uuid4().hex}", Meter(given.mode, given.seconds)
    if given.broker == "quorate":
        asyncio.run(run_quorate(given.address, name, meter))
    else:
        Rabbit(given.address, name, meter).run()
    print(json.dumps(meter.result))


if __name__ == "__main__":
    main()
