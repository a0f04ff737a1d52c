"""Runs the code of docs/python.md as written, with whichever `quorate` is installed."""

import re
from pathlib import Path

from support import ROOT, output_of

from quorate.testing import Cluster

PAGE = (ROOT / "docs/python.md").read_text()
SNIPPETS = re.findall(r"```python\n(.*?)```\n(?:```text\n(.*?)```)?", PAGE, re.DOTALL)


def run(cluster, folder, *pytest_arguments):
    assert len(SNIPPETS) == PAGE.count("```python") > 0
    for code, printed in SNIPPETS:
        (folder / "snippet.py").write_text(code)
        if code.startswith("# "):  # a named file of a framework's project
            compile(code, "snippet.py", "exec")
        elif code.startswith("def test_"):
            report = output_of(cluster, "-m", "pytest", *pytest_arguments, "snippet.py", cwd=folder)
            assert "1 passed" in report, report
        else:
            assert output_of(cluster, "snippet.py", cwd=folder) == printed, code


if __name__ == "__main__":
    with Cluster() as cluster:
        run(cluster, Path.cwd())
    print(f"the guide's {len(SNIPPETS)} programs ran as written")
