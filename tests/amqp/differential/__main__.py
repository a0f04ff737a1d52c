"""The command line of `check.sh differential`."""

import argparse
import sys

from .brokers import brokers
from .search import search


def seeds(text: str) -> list[int]:
    parts = (part.partition("..") for part in text.split(","))
    return [seed for first, _, end in parts for seed in range(int(first), int(end or int(first) + 1))]


parser = argparse.ArgumentParser(prog="check.sh differential")
parser.add_argument("seeds", type=seeds, help="such as 7,12,100..200; a range excludes its end")
parser.add_argument("--no-shrink", action="store_true", help="show the programs as they were generated")
parser.add_argument("--against-itself", action="store_true", help="compare RabbitMQ with RabbitMQ")
options = parser.parse_args()
with brokers(options.against_itself) as ports:
    failed = search(ports, options.seeds, not options.no_shrink)
sys.exit(bool(failed))
