"""Transactions of the largest lawful size on slow disks."""

import os
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import grpc
from cluster import OPTIONS
from nodes import Beside, Nodes
from quorate.v1.message_pb2 import Message
from quorate.v1.transactions_pb2 import PublishTo, TransactRequest

CLIENTS = 16
BODY_BYTES_MAX = 16 << 20


def trial(transactions: int, slow: dict[str, str], wait_ms_max: int):
    request = TransactRequest(publish=[PublishTo(queue="large", messages=[Message(body=os.urandom(BODY_BYTES_MAX))])])
    encoded = request.SerializeToString()

    def client(number: int) -> list[str]:
        answers = []
        with grpc.insecure_channel(leader["client_addr"], [*OPTIONS, ("grpc.use_local_subchannel_pool", 1)]) as channel:
            for _ in range(number, transactions, CLIENTS):
                try:
                    channel.unary_unary("/quorate.v1.Transactions/Transact")(encoded, timeout=120)
                    answers.append("done")
                except grpc.RpcError as error:
                    answers.append(error.details()[:100])
        return answers

    with Nodes(slow=slow) as nodes:
        nodes.quorate("queue", "create", "large")
        leader = nodes.leader()
        with Beside(nodes) as beside, ThreadPoolExecutor(CLIENTS) as clients:
            answers = Counter(answer for some in clients.map(client, range(CLIENTS)) for answer in some)
        yield f"answers: {dict(answers)}", answers["done"] == transactions
        term = nodes.leader()["term"]
        yield f"the term was {leader['term']} and is {term}", term == leader["term"]
        yield beside.longest_within(wait_ms_max)


CASES = [
    ("200 transactions of 16 MiB, syncs 150 ms slower", partial(trial, 200, {"STALL_MS": "150"}, 2000)),
    # One write takes longer than a leader whose disk hangs may keep its clients waiting.
    ("48 of them, and the disks write 40 MiB a second", partial(trial, 48, {"STALL_MS": "150", "STALL_MS_PER_MIB": "25"}, 5000)),
]
