"""Collects the licence texts of the crates linked into a package: notices.py PACKAGE TARGET."""

import json
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", "--locked", *arguments], cwd=ROOT, encoding="utf-8")


def collect(package: str, target: str) -> bytes:
    """Returns each distinct text once, below the crates that it covers."""
    tree = cargo("tree", "-p", package, "--target", target, "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    texts: dict[str, set[str]] = {}
    for crate in json.loads(cargo("metadata", "--format-version=1", "--filter-platform", target))["packages"]:
        name = f"{crate['name']} v{crate['version']}"
        if name not in linked or crate["source"] is None:
            continue
        # Bundled C libraries, such as LMDB, have their licences in subdirectories.
        paths = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
        files = [path for path in paths if LICENCE_FILE.match(path.name) and path.is_file()]
        found = [file.read_text("utf-8", "replace").strip() for file in files]
        for text in found or [f"Published without a licence file. Source: {crate['repository']}"]:
            texts.setdefault(text, set()).add(f"{name} ({crate['license']})")
    sections = ("\n".join(["=" * 80, *sorted(names), "", text, ""]) for text, names in texts.items())
    return "\n".join(sections).encode()


if __name__ == "__main__":
    sys.stdout.buffer.write(collect(*sys.argv[1:]))
