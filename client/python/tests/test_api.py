"""The public names. `QUORATE_GOLDEN=write` records additions; nothing removes a line."""

import inspect
import os
import pickle
import re
import typing

import pytest
from support import ROOT

import quorate
from quorate import aio, errors, options, testing

PROTOCOLS = re.compile("__(a?(enter|exit|iter|next)|await|len|getitem)__")


def is_ours(thing):
    return getattr(thing, "__module__", "").startswith("quorate")


def parameters(path, function):
    given = [it for it in inspect.signature(function).parameters.values() if it.name != "self"]
    required = [it.name for it in given if it.default is it.empty and "VAR" not in it.kind.name]
    yield f"{path} requires [{' '.join(required)}]"
    for number, it in enumerate(given, 1):
        place = "keyword" if it.kind is it.KEYWORD_ONLY else f"#{number}"
        bare = it.replace(annotation=it.empty)
        yield f"{path} takes {it.annotation}" if it.kind is it.VAR_KEYWORD else f"{path} {place} {bare}"


def members(path, kind):
    if inspect.ismodule(kind):
        for name in kind.__all__:
            yield from parameters(f"{path}.{name}", getattr(kind, name))
        return
    if typing.is_typeddict(kind):
        for name, hint in kind.__annotations__.items():
            yield f"{path}.{name}"
            yield from (f"{path}.{name}={choice}" for choice in re.findall(r"'(\w+)'", str(hint)))
        return
    if issubclass(kind, Exception):
        yield from (f"{path} is {base.__name__}" for base in kind.__bases__)
    if kind.__name__ in ("Client", "Cluster", "Message", "Park", "Retry", "Snooze"):
        yield from parameters(path, kind.__init__)
    for owner in [kind] if issubclass(kind, Exception) else filter(is_ours, kind.__mro__):
        for name in {*vars(owner), *inspect.get_annotations(owner)}:
            member = getattr(kind, name, None)
            if name.startswith("_") and not PROTOCOLS.fullmatch(name):
                continue
            yield f"{path}.{name}" + (" async" if inspect.iscoroutinefunction(member) else "")
            if inspect.isfunction(member) and not name.startswith("_"):
                yield from parameters(f"{path}.{name}", member)


def public_api():
    for module in (quorate, aio, errors, options, testing):
        own = [name for name, it in vars(module).items() if is_ours(it)] + [*inspect.get_annotations(module)]
        for name in getattr(module, "__all__", [name for name in own if not name.startswith("_")]):
            yield (path := f"{module.__name__}.{name}")
            if inspect.isclass(kind := getattr(module, name)) or name in ("inbox", "outbox"):
                yield from members(path, kind)


def test_released_names_are_kept():
    path, found = ROOT / "tests/released/python-api.txt", set(public_api())
    gone = set(path.read_text().splitlines()) - found
    assert not gone, "released programs depend on these; keep them, or add an alias"
    if os.environ.get("QUORATE_GOLDEN") == "write":
        path.write_text("".join(f"{line}\n" for line in sorted(found)))


@pytest.mark.parametrize("name", aio.__all__)
def test_both_apis_have_the_same_calls(name):
    def calls(module):
        return {
            line.removesuffix(" async") for line in members("", getattr(module, name)) if "__" not in line
        }

    assert calls(quorate) == calls(aio)


def test_every_reason_has_a_class():
    server = re.findall(r'= "([A-Z_]+)",', (ROOT / "client/src/reason.rs").read_text())
    own = re.findall(r'=>[ {\n]+"([A-Z_]+)"', (ROOT / "client/binding/src/failure.rs").read_text())
    # The server's UNKNOWN arrives as OUTCOME_UNKNOWN.
    assert set(errors._BY_REASON) == {*server, *own, "FORKED"} - {"UNKNOWN"}


@pytest.mark.parametrize(("reason", "kind"), [("NEW", errors.QuorateError), ("TIMEOUT", errors.TimeoutError)])
def test_an_error_keeps_its_class_and_fields_across_processes(reason, kind):
    fields = {
        "reason": reason,
        "action": "wait",
        "retryable": True,
        "backpressure": False,
        "details": {"limit": "1"},
    }
    error = pickle.loads(pickle.dumps(errors._from_wire({**fields, "message": "no", "cause": None})))
    assert (type(error), str(error), vars(error)) == (kind, "no", fields)
