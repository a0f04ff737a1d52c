"""Every capability of the Rust client has a counterpart in Python and TypeScript, or a reason."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SOURCE, RELEASED = ROOT / "client/src", ROOT / "tests/released"
# The fields of these types are capabilities too.
SETTINGS = {"QueueSettings", "Retain", "SubscriptionSettings", "SubscriptionOptions"}
REASON = "no: "


def capabilities_in(source: str) -> Iterator[tuple[str, str]]:
    """Relies on rustfmt: a block's header starts its line, and ends with a brace."""
    owners = {"": "crate"}
    for line in re.sub(r"^( *impl\b[^{]*)", lambda it: it[1].replace("\n", " "), source, flags=re.M).split(
        "\n"
    ):
        code = line.lstrip()
        indent = line.removesuffix(code)
        if re.match(r"impl\b", code):
            while (bare := re.sub(r"<[^<>]*>", "", code.replace("->", ""))) != code:
                code = bare
            owners[indent + "    "] = re.match(r"impl (?:.* for )?\W*(?:\w+::)*(\w*)", code)[1]
        elif found := re.match(r"(?:pub\S* )?(?:struct|mod) (\w+)", code):
            owners[indent + "    "] = "crate" if " mod " in f" {code}" else found[1]
        elif found := re.match(r"pub (?:const |async |unsafe )*fn (\w+)", code):
            yield owners[indent], found[1]
        elif owners.get(indent) in SETTINGS and (field := re.match(r"pub (\w+):", code)):
            yield owners[indent], field[1]


def rust_capabilities() -> set[tuple[str, str]]:
    return {it for path in SOURCE.rglob("*.rs") for it in capabilities_in(path.read_text())}


def python_names() -> set[str]:
    lines = (RELEASED / "python-api.txt").read_text()
    return set(re.findall(r"^quorate\.(?:options\.|errors\.)?(\S+)", lines, re.M))


def typescript_names() -> set[str]:
    lines = (RELEASED / "typescript-api.txt").read_text()
    members = re.findall(r"^(\w+): (?:readonly |get )?(\w+)\??[(:<]", lines, re.M)
    return {*re.findall(r"^\w+", lines, re.M), *map(".".join, members)}


def camel_case(name: str) -> str:
    return re.sub(r"_(\w)", lambda it: it[1].upper(), name)


def table() -> Iterator[tuple[str, str, dict[str, str]]]:
    """A Rust type, a member, and its counterparts or reasons by language."""
    for line in Path(__file__).with_name("parity.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            rust, *cells = (cell.strip() for cell in line.split("|"))
            python, typescript = cells * 2 if len(cells) == 1 else cells
            owners, members = (part.split() for part in rust.split(":"))
            for owner, member in [(owner, member) for owner in owners for member in members]:
                names = python.replace("*", member), typescript.replace("*", camel_case(member))
                yield owner, member, dict(zip(("python", "typescript"), names, strict=True))


def test_the_table_lists_exactly_what_rust_has() -> None:
    listed = [(owner, member) for owner, member, _ in table()]
    assert sorted({it for it in listed if listed.count(it) > 1}) == [], "listed twice"
    found = {it if it in listed or (it[0], "*") not in listed else (it[0], "*") for it in rust_capabilities()}
    assert sorted(found - set(listed)) == [], "add their counterparts or a reason to parity.txt"
    assert sorted(set(listed) - found) == [], "parity.txt lists what Rust lacks"


@pytest.mark.parametrize("column", ["python", "typescript"])
def test_every_counterpart_exists(column: str) -> None:
    names = python_names() if column == "python" else typescript_names()
    missing = [
        f"{owner}::{member} as {cells[column]}"
        for owner, member, cells in table()
        # A whole type can only share a reason: a counterpart would also cover its future members.
        if not cells[column].startswith(REASON) and (member == "*" or cells[column] not in names)
    ]
    assert missing == [], "record new names in tests/released with QUORATE_GOLDEN=write"


def test_the_scan_of_the_source_misses_no_released_method() -> None:
    lines = (RELEASED / "client-api.txt").read_text()
    released = set(re.findall(r"^(\w+): impl(?:<.*?>)? (?:const |async )*fn (\w+)", lines, re.M))
    assert len(released) > 200
    assert released - rust_capabilities() == set()
