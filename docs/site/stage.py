"""Copies the manual, and every file that it links to, into a source directory for mdBook.

mdBook renders only one directory, so the copy has the layout of the repository. Linked source files and
directories become pages, because a static host would offer a download or answer 404.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SUMMARY = ROOT / "docs/SUMMARY.md"
IMAGES = {".gif", ".jpg", ".png", ".svg"}
# Code is matched first, so that `handlers[0](job)` is not taken for a link.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?!\w+:)(?P<target>[^)#\s]+)", re.DOTALL)


def site_path(path: Path) -> Path:
    relative = path.relative_to(ROOT)
    if path == SUMMARY:
        return Path(path.name)
    return relative if path.suffix in {".md", *IMAGES} else Path(f"{relative}.md")


def markdown(path: Path) -> str:
    title = f"# `{path.relative_to(ROOT)}`\n\n"
    if path.is_dir():
        files = sorted(child.name for child in path.iterdir() if child.is_file())
        return title + "".join(f"- [{name}]({path.name}/{name})\n" for name in files)
    text = path.read_text(encoding="utf-8")
    return text if path.suffix == ".md" else f"{title}`````{path.suffix[1:]}\n{text.rstrip()}\n`````\n"


def stage(path: Path, out: Path) -> set[Path]:
    """Writes one page or image, and returns the files that it links to."""
    destination = out / site_path(path)
    destination.parent.mkdir(parents=True, exist_ok=True)
    targets: set[Path] = set()

    def relink(match: re.Match[str]) -> str:
        if not match["target"]:
            return match[0]
        target = (path.parent / match["target"]).resolve()
        if not (target.exists() and target.is_relative_to(ROOT)):
            sys.exit(f"{path.relative_to(ROOT)}: broken link to {match['target']}")
        targets.add(target)
        return "](" + os.path.relpath(out / site_path(target), destination.parent)

    if path.suffix in IMAGES:
        shutil.copyfile(path, destination)
    else:
        destination.write_text(CODE_OR_LINK.sub(relink, markdown(path)), encoding="utf-8")
    return targets


def main(out: Path) -> None:
    listed = stage(SUMMARY, out) | {SUMMARY}
    if unlisted := sorted(set(SUMMARY.parent.rglob("*.md")) - listed):
        sys.exit("add to docs/SUMMARY.md: " + ", ".join(str(page.relative_to(ROOT)) for page in unlisted))
    found, done = set(listed), {SUMMARY}
    while pending := found - done:
        for path in sorted(pending):
            found |= stage(path, out)
        done |= pending
    with (out / SUMMARY.name).open("a", encoding="utf-8") as summary:
        summary.write("- [Linked files]()\n")
        for path in sorted(found - listed):
            if path.suffix not in IMAGES:
                summary.write(f"  - [{path.relative_to(ROOT)}]({site_path(path)})\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
