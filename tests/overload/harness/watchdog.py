"""The memory cap. A cgroup would need privileges, and would count the page cache."""

import asyncio
import mmap
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

from conformance.harness.common import PATIENCE

CAP_MIB = 1536


class Watchdog:
    """Samples anonymous resident memory, and kills the process at the cap."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process, self.peak_mib = process, 0
        # A thread, because a load can keep the event loop busy.
        threading.Thread(target=self.watch, daemon=True).start()

    def watch(self) -> None:
        with suppress(FileNotFoundError, ProcessLookupError):
            while self.process.poll() is None:
                _, resident, from_files, *_ = Path(f"/proc/{self.process.pid}/statm").read_text().split()
                anonymous = (int(resident) - int(from_files)) * mmap.PAGESIZE
                self.peak_mib = max(self.peak_mib, anonymous // 2**20)
                if self.peak_mib >= CAP_MIB:
                    self.process.kill()
                time.sleep(0.05)

    async def levelled(self) -> None:
        """Waits until memory stops growing: a client cannot see when the node has taken all that it will."""
        deadline, before = time.monotonic() + PATIENCE, -CAP_MIB
        while self.peak_mib > before + 16 and time.monotonic() < deadline:
            before = self.peak_mib
            await asyncio.sleep(3)
