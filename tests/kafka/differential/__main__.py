"""The command line of `check.sh differential`."""

import argparse
import sys
from contextlib import ExitStack
from ipaddress import IPv4Address

from harness.broker import running

from .compare import Addresses
from .deliberate import undocumented
from .search import search


def seeds(text: str) -> list[int]:
    parts = (part.partition("..") for part in text.split(","))
    return [seed for first, _, end in parts for seed in range(int(first), int(end or int(first) + 1))]


def loopback(text: str) -> str:
    host, port = text.replace("localhost:", "127.0.0.1:").split(":")
    if not IPv4Address(host).is_loopback:
        raise ValueError(text)
    return f"{host}:{int(port)}"


parser = argparse.ArgumentParser(prog="check.sh differential")
parser.add_argument("kafka", type=loopback, help="a single Kafka broker on loopback, such as 127.0.0.1:9092")
parser.add_argument("seeds", type=seeds, help="such as 7,12,100..200; a range excludes its end")
parser.add_argument("--no-shrink", action="store_true", help="show the programs as they were generated")
parser.add_argument("--against-itself", action="store_true", help="compare Kafka with Kafka")
options = parser.parse_args()
with ExitStack() as stack:
    subject = options.kafka if options.against_itself else stack.enter_context(running(1)).bootstrap
    failed = search(Addresses(options.kafka, subject), options.seeds, not options.no_shrink)
for words in (missing := undocumented()):
    print(f"The migration guide does not say: {words}")
sys.exit(bool(failed or missing))
