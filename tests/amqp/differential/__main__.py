"""The command line of `check.sh differential`."""

import argparse
import sys

from .brokers import brokers
from .search import search


def seeds(text: str) -> range:
    first, _, end = text.partition("..")
    return range(int(first), int(end) if end else int(first) + 1)


parser = argparse.ArgumentParser(prog="check.sh differential")
parser.add_argument("seeds", type=seeds, help="one seed, or a range such as 0..2000, without its end")
parser.add_argument("--no-shrink", action="store_true", help="show the programs as they were generated")
parser.add_argument("--against-itself", action="store_true", help="compare RabbitMQ with RabbitMQ")
options = parser.parse_args()
with brokers(options.against_itself) as ports:
    failed = search(ports, options.seeds, not options.no_shrink)
sys.exit(bool(failed))
