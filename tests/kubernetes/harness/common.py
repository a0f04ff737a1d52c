"""Paths, images, deadlines and timings."""

import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
WORK = ROOT / "target/kubernetes"
REPOSITORY = "registry.example/quorate"
TOOLS_IMAGE = "registry.example/tools:1"
# Seconds. Only a failing test waits this long.
PATIENCE = 300
# Printed after the run, and never asserted.
FIGURES: list[str] = []


class CommandError(Exception):
    """A command exited with an error."""


def load_image(name: str) -> None:
    """Loads an image that prepare.sh has built into the cluster."""
    load = shlex.split(os.environ["QUORATE_TEST_LOAD_IMAGE"])
    subprocess.run([*load, WORK / name / "image.tar"], check=True)


def until(what: str, look: Callable[[], T | None]) -> T:
    """Returns the first true result of `look`. A failing command counts as "not yet"."""
    deadline, pause, failure = time.monotonic() + PATIENCE, 0.25, None
    while time.monotonic() < deadline:
        try:
            if found := look():
                return found
        except CommandError as error:
            failure = error
        time.sleep(pause)
        pause = min(1.5 * pause, 2)
    raise TimeoutError(f"waited {PATIENCE} s for {what}") from failure


@contextmanager
def timed(what: str) -> Iterator[None]:
    start = time.monotonic()
    yield
    FIGURES.append(f"{what}: {time.monotonic() - start:.1f} s")


def documented(text: str, page: str = "helm/quorate/README.md") -> str:
    """The one block of shell commands on the page that contains this text."""
    blocks: list[str] = re.findall(r"```sh\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (block,) = (block for block in blocks if text in block)
    return block
