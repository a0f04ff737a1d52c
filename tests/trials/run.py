"""Puts a real cluster under the largest loads and the worst disks, at full size. README.md has the trials and their bounds."""

import argparse
import importlib
import os
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TRIALS = ["largest", "million", "full", "hung", "wiped", "refused"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("trials", nargs="*", metavar="TRIAL", help=f"some of {', '.join(TRIALS)} [default: all]")
    parser.add_argument("--only", default="", metavar="TEXT", help="only the cases whose names contain this")
    parser.add_argument("--quorate", type=Path, default=ROOT / "target/release/quorate", help="the program")
    args = parser.parse_args()
    if unknown := set(args.trials) - set(TRIALS):
        parser.error(f"there is no trial {unknown.pop()}")
    sys.dont_write_bytecode = True
    sys.path.append(str(ROOT / "tests/foreign"))
    from scenario import generate

    missed = []
    with tempfile.TemporaryDirectory(prefix="quorate-trials.", dir=os.environ.get("TMPDIR", "/var/tmp")) as scratch:
        generate(ROOT / "proto/proto", scratch)
        from nodes import Nodes

        Nodes.prepare(args.quorate.resolve(), Path(scratch), ROOT / "tests/blackbox/harness/stall.c")
        cases = [(f"{trial}: {name}", case) for trial in args.trials or TRIALS for name, case in importlib.import_module(trial).CASES]
        if not (cases := [(name, case) for name, case in cases if args.only in name]):
            parser.error(f"no case has {args.only} in its name")
        for name, case in cases:
            print(name, flush=True)
            for figure, holds in case():
                print(f"  {'ok    ' if holds else 'MISSED'} {figure}", flush=True)
                missed += [] if holds else [f"{name}: {figure}"]
    print("\n".join(["missed:", *missed]) if missed else "every bound holds")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
