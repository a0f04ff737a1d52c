import ast
from graphlib import TopologicalSorter
from importlib.util import resolve_name

from support import ROOT

SOURCE = ROOT / "client/python/src"


def dotted(path):
    return ".".join(path.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__")


def imports(path, modules):
    """Includes those inside functions and under `TYPE_CHECKING`."""
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            parent = resolve_name("." * node.level + (node.module or ""), dotted(path.parent))
            for alias in node.names:
                child = f"{parent}.{alias.name}"
                yield child if child in modules else parent


def test_there_are_no_import_cycles():
    modules = {dotted(path): path for path in SOURCE.rglob("*") if path.suffix in (".py", ".pyi")}
    graph = {name: set(imports(path, modules)) for name, path in modules.items()}
    assert "quorate.aio" in graph["quorate"]
    # The public types are recursive: a Client's handler gets a Job, whose `local` returns a Client.
    graph["quorate.aio._worker"].remove("quorate.aio._client")
    graph["quorate._sync.worker"].remove("quorate._sync.client")
    TopologicalSorter(graph).prepare()  # raises CycleError, which lists the cycle
