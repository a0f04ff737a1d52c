"""Kills the leader while every node serves a confirm channel and a transaction channel."""

import threading
from contextlib import closing

import pytest
from conformance.harness.common import until
from conformance.harness.queue import Queue
from pika import spec
from pika.spec import Basic, Confirm, Tx

from harness.broker import running
from harness.wire import Wire, method, publish


class Load(threading.Thread):
    """One connection, which never reconnects or resends. It writes 0, 1, 2... to two queues."""

    def __init__(self, cluster, node):
        super().__init__(daemon=True)
        self.node, self.wire = node, Wire(node.port).open()
        self.done, self.error, self.doomed, self.stopping = 0, None, False, False
        self.left, self.right = Queue(cluster), Queue(cluster)
        self.key = self.left.name
        for queue in (self.left, self.right):
            self.wire.call(spec.Queue.Bind(queue=queue.name, exchange="amq.direct", routing_key=self.key))
        self.prepare()
        self.start()

    def run(self):
        with closing(self.wire):
            try:
                while not self.stopping:
                    self.step()
            except Exception as error:
                if not (self.doomed and isinstance(error, ConnectionError)):
                    self.error = error

    def progress(self):
        if self.error:
            raise self.error
        return self.done

    def check(self):
        self.join()
        done, stored = self.progress(), self.left.values()
        assert stored == self.right.values() == list(range(len(stored)))
        # The last step on a killed node may have taken effect without an answer.
        assert done <= len(stored) <= done + self.doomed * self.STEP
        return len(stored)


class Confirms(Load):
    STEP = 8

    def prepare(self):
        self.wire.call(Confirm.Select())

    def step(self):
        end = self.done + self.STEP
        for number in range(self.done, end):
            self.wire.send(publish(self.key, b"%d" % number, exchange="amq.direct"))
        while self.done < end:
            ack = self.wire.expect(Basic.Ack)
            assert self.done < ack.delivery_tag <= (end if ack.multiple else self.done + 1)
            self.done = ack.delivery_tag


class Transactions(Load):
    """Each transaction also acknowledges the message that the previous one put in the left queue."""

    STEP = 1

    def prepare(self):
        self.wire.call(Tx.Select())
        self.wire.call(Basic.Consume(queue=self.left.name))

    def step(self):
        body = b"%d" % self.done
        ack = method(Basic.Ack(self.done)) if self.done else b""
        self.wire.send(ack + publish(self.left.name, body) + publish(self.right.name, body))
        self.wire.send(method(Tx.Commit()))
        awaited = {Tx.CommitOk, Basic.Deliver}
        while awaited:
            awaited.remove(kind := type(self.wire.expect(tuple(awaited))))
            if kind is Tx.CommitOk:
                self.done += 1
            else:
                assert self.wire.body() == body

    def check(self):
        self.left.has(acknowledged=super().check() - 1)


def advance(loads):
    goals = {load: load.progress() + 3 * load.STEP for load in loads if not load.doomed}
    until("progress on every connection", lambda: all(it.progress() >= goals[it] for it in goals))


@pytest.mark.parametrize("kills", [2, pytest.param(50, marks=pytest.mark.full)])
def test_confirms_and_transactions_survive_the_leader(kills):
    with running(3) as cluster:
        loads, fresh = [], cluster.nodes
        for _ in range(kills):
            cluster.heal()
            loads += [kind(cluster, node) for node in fresh for kind in (Confirms, Transactions)]
            advance(loads)
            leader = cluster.leader()
            for load in loads:
                load.doomed |= load.node is leader
            leader.kill()
            advance(loads)
            fresh = [leader]
        for load in loads:
            load.stopping = True
        for load in loads:
            load.check()
        for kind in (Confirms, Transactions):
            print(kind.__name__, sum(load.done for load in loads if isinstance(load, kind)))
