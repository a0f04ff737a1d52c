"""A full queue refuses one publish after the other."""

import os
from collections import Counter

from client import Producer
from nodes import MB, NAMES, Nodes, until
from quorate.v1.message_pb2 import Message
from quorate.v1.producer_pb2 import PublishBatch

PUBLISHES, AT_ONCE, BODY_BYTES = 100_000, 100, 3 << 10


def trial():
    with Nodes() as nodes:
        nodes.quorate("queue", "create", "small", "--max-length", "1")
        nodes.quorate("publish", "small", "fills it")
        producer, answers = Producer(nodes.cluster, "small", "refused"), Counter()
        # A refused batch does not use up its number.
        batch = PublishBatch(queue="small", first_seq=1, messages=[Message(body=os.urandom(BODY_BYTES))])
        # The first flush takes room for the state's file, with or without refusals.
        until("the first flush", 30, lambda: all(replica["flushed"] > 0 for replica in nodes.status()))
        before = [nodes.file_bytes(name) for name in NAMES]
        for _ in range(PUBLISHES // AT_ONCE):
            for _ in range(AT_ONCE):
                producer.put(batch)
            answers.update(producer.stream.next(10).refused.refusal.reason for _ in range(AT_ONCE))
        producer.stream.close()
        yield f"answers: {dict(answers)}", answers["QUEUE_FULL"] == PUBLISHES
        grown = [round((nodes.file_bytes(name) - had) / MB, 2) for name, had in zip(NAMES, before)]
        yield f"the files grew by {grown} MB", max(grown) < 5


CASES = [(f"{PUBLISHES} publishes of 3 KiB", trial)]
