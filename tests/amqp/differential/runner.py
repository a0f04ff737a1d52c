"""Runs a program on one broker, and lets the broker come to rest after each step."""

import json
import time
import uuid
from contextlib import closing, suppress
from typing import Any

from pika.spec import Basic, Channel, Exchange, Queue, Tx

from .link import Disconnected, Lane, Link, Refused
from .programs import Program, Step, Table

# What the client saw after each step, and then at the end of the program.
Trace = list[Table]

BARRIER = "differential.barrier"
TOPOLOGY = ("queue", "exchange", "bind", "unbind", "delete_exchange")


def declare_barrier(port: int) -> None:
    with closing(Link(port)) as link:
        arguments = {"x-queue-type": "quorum", "x-max-length": 1}
        link.call(link.lane("control"), Queue.Declare(queue=BARRIER, durable=True, arguments=arguments))


def run(port: int, program: Program, patience: int = 1) -> Trace:
    """`patience` is the number of polls in a row that must find nothing new."""
    prefix = f"d{uuid.uuid4().hex[:12]}-"
    steps = [Step(*step) for step in json.loads(json.dumps(program).replace("@", prefix))]
    with closing(Link(port)) as link:
        seen = Runner(link, patience).run(steps)
    with closing(Link(port)) as link:
        for action, name in {(it.action, it.fields.get(it.action, "")) for it in steps}:
            if action in ("queue", "exchange"):
                request = Queue.Delete(queue=name) if action == "queue" else Exchange.Delete(exchange=name)
                link.call(link.lane("control"), request)
    trace: Trace = json.loads(json.dumps(seen, default=repr).replace(prefix, "@"))
    return trace


class Runner:
    def __init__(self, link: Link, patience: int) -> None:
        self.link, self.patience = link, patience
        self.control = link.lane("control")
        self.queues: dict[str, Table] = {}
        self.counts: Table = {}
        self.tags = 0

    def run(self, program: Program) -> Trace:
        trace = []
        try:
            for step in program:
                self.step(step)
                trace.append(self.seen())
            self.drain()
        except Disconnected:
            pass
        except (TimeoutError, ConnectionError, Refused) as error:
            self.link.events["failure"].append(type(error).__name__)
        return [*trace, self.seen()]

    def seen(self) -> Table:
        seen = self.link.events | self.counts
        self.link.events.clear()
        return {name: it for name, it in seen.items() if it != []}

    def step(self, step: Step) -> None:
        fields = dict(step.fields)
        lane = self.link.lane(fields.pop("channel", "topology"))
        acted = True
        with suppress(Refused):
            acted = getattr(self, step.action)(lane, **fields) is not False
        if acted and step.action not in TOPOLOGY:
            self.rest()

    def rest(self) -> None:
        quiet, before = 0, None
        while quiet < self.patience:
            # On both brokers, this confirm follows all earlier writes to the log.
            self.link.publish(self.control, Basic.Publish(routing_key=BARRIER), "x")
            self.link.send(self.control, *(Queue.Declare(queue=name, passive=True) for name in self.queues))
            for name in self.queues:
                reply = self.link.reply(self.control)
                self.counts[f"ready {name}"] = reply.message_count
                self.counts[f"consumers {name}"] = reply.consumer_count - self.attached(name)
            now = (dict(self.counts), sum(map(len, self.link.events.values())))
            quiet, before = quiet + 1 if now == before else 0, now
            # Polls back off, so that a patient run outlasts a busy machine.
            time.sleep(0.002 * quiet * (self.patience > 1))

    def attached(self, queue: str) -> int:
        """The trace has only the consumers that a broker counts beyond these."""
        lanes = [it for it in self.link.lanes if it.is_open and queue_of(it) == queue]
        return sum(len(it.consumers) for it in lanes) + (queue in self.control.consumers)

    def drain(self) -> None:
        for lane in self.link.lanes:
            if lane.is_open and (lane.held or lane.uncommitted or lane.consumers):
                self.close(lane)
                self.rest()
        # A quorum queue with a single active consumer refuses basic.get.
        for name in self.queues:
            self.control.consumers[name] = {}
            self.link.call(self.control, Basic.Consume(queue=name, consumer_tag=name))
        self.rest()
        for name in self.queues:
            self.link.events[f"content {name}"] = self.link.events.pop(f"delivery control {name}", [])

    def queue(self, lane: Lane, queue: str, arguments: Table | None = None) -> None:
        self.link.call(lane, Queue.Declare(queue=queue, durable=True, arguments=arguments))
        self.queues.setdefault(queue, arguments or {})

    def exchange(self, lane: Lane, exchange: str, kind: str, arguments: Table | None = None) -> None:
        self.link.call(
            lane, Exchange.Declare(exchange=exchange, type=kind, durable=True, arguments=arguments)
        )

    def bind(self, lane: Lane, **binding: Any) -> None:
        self.link.call(lane, binding_request("Bind", **binding))

    def unbind(self, lane: Lane, **binding: Any) -> None:
        self.link.call(lane, binding_request("Unbind", **binding))

    def purge(self, lane: Lane, queue: str) -> None:
        self.link.events["purged"].append(self.link.call(lane, Queue.Purge(queue=queue)).message_count)

    def delete(self, lane: Lane, queue: str, **conditions: bool) -> None:
        reply = self.link.call(lane, Queue.Delete(queue=queue, **conditions))
        self.link.events["deleted"].append(reply.message_count)
        self.queues.pop(queue, None)
        self.counts.clear()
        for reader in self.link.lanes:
            if queue_of(reader) == queue:
                reader.stale = max([reader.stale, *reader.held, *reader.uncommitted])

    def delete_exchange(self, lane: Lane, **fields: Any) -> None:
        self.link.call(lane, Exchange.Delete(**fields))

    def publish(
        self, lane: Lane, exchange: str, key: str, body: str, mandatory: bool = False, **properties: Any
    ) -> None:
        request = Basic.Publish(exchange=exchange, routing_key=key, mandatory=mandatory)
        lane.publishes = True
        self.link.publish(lane, request, body, delivery_mode=2, **properties)

    def get(self, lane: Lane, no_ack: bool = False) -> None:
        reply = self.link.call(lane, Basic.Get(queue=queue_of(lane), no_ack=no_ack))
        if reply.NAME == Basic.GetOk.NAME and not no_ack:
            lane.held.append(reply.delivery_tag)

    def consume(self, lane: Lane, prefetch: int, global_qos: bool = False, **options: Any) -> bool:
        queue = queue_of(lane)
        self.tags += 1
        lanes = [it for it in self.link.lanes if it.is_open and queue_of(it) == queue]
        rivals = [priority(consumer) for it in lanes for consumer in it.consumers.values()]
        # No broker promises which of two equal consumers gets a message.
        if priority(options) in rivals and not self.queues.get(queue, {}).get("x-single-active-consumer"):
            return False
        self.link.call(lane, Basic.Qos(prefetch_count=prefetch, global_qos=global_qos))
        lane.consumers[tag := f"c{self.tags}"] = options
        self.link.call(lane, Basic.Consume(queue=queue, consumer_tag=tag, **options))
        return True

    def cancel(self, lane: Lane) -> bool:
        if not lane.consumers:
            return False
        tag = next(iter(lane.consumers))
        self.link.call(lane, Basic.Cancel(consumer_tag=tag))
        lane.consumers.pop(tag, None)
        return True

    def ack(self, lane: Lane, held: int, **options: bool) -> bool:
        return self.settle(lane, Basic.Ack, held, options)

    def nack(self, lane: Lane, held: int, **options: bool) -> bool:
        return self.settle(lane, Basic.Nack, held, options)

    def reject(self, lane: Lane, held: int, **options: bool) -> bool:
        return self.settle(lane, Basic.Reject, held, options)

    def settle(self, lane: Lane, kind: Any, held: int, options: Table) -> bool:
        """`held` selects one of the channel's unsettled deliveries, oldest first."""
        if not lane.held:
            return False
        last = held % len(lane.held)
        settled = slice(0 if options.get("multiple") else last, last + 1)
        # RabbitMQ applies the settle of a deleted queue's delivery to a delivery of that queue's successor.
        if lane.held[settled][0] <= lane.stale < lane.held[-1]:
            return False
        lane.requeues |= options.get("requeue", False)
        self.link.send(lane, kind(delivery_tag=lane.held[last], **options))
        if lane.name.endswith("/tx"):
            lane.uncommitted += lane.held[settled]
        del lane.held[settled]
        self.link.flush(lane)
        return True

    def recover(self, lane: Lane) -> None:
        lane.held.clear()
        self.link.call(lane, Basic.Recover(requeue=True))

    def close(self, lane: Lane) -> None:
        self.link.call(lane, Channel.Close(200, "", 0, 0))
        lane.is_open = False

    def commit(self, lane: Lane) -> None:
        queue = queue_of(lane)
        is_quorum = self.queues.get(queue, {}).get("x-queue-type") == "quorum"
        # In RabbitMQ's quorum queues, the publishes and the requeues of a commit race to the consumers.
        if is_quorum and lane.publishes and lane.requeues and self.attached(queue):
            self.rollback(lane)
            return
        self.link.call(lane, Tx.Commit())
        lane.uncommitted.clear()
        lane.publishes = lane.requeues = False

    def rollback(self, lane: Lane) -> None:
        self.link.call(lane, Tx.Rollback())
        lane.held, lane.uncommitted = sorted(lane.held + lane.uncommitted), []
        lane.publishes = lane.requeues = False


def queue_of(lane: Lane) -> str:
    return lane.name.partition("/")[0]


def priority(consumer: Table) -> int:
    return int(consumer.get("arguments", {}).get("x-priority", 0))


def binding_request(
    verb: str, source: str, key: str, queue: str = "", exchange: str = "", arguments: Table | None = None
) -> Any:
    if queue:
        return getattr(Queue, verb)(queue=queue, exchange=source, routing_key=key, arguments=arguments)
    return getattr(Exchange, verb)(destination=exchange, source=source, routing_key=key, arguments=arguments)
