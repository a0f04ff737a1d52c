import textwrap

import guide
from support import ROOT, output_of


def test_the_guide_runs_as_written(quorate_cluster, tmp_path):
    guide.run(quorate_cluster, tmp_path, "-p", "quorate.testing")


def test_publish_and_consume_take_ten_lines():
    assert len(guide.SNIPPETS[0][0].splitlines()) <= 10


def test_the_saga_prints_what_it_says(quorate_cluster):
    example = ROOT / "client/python/examples/order_saga.py"
    promised = example.read_text().split("It prints:\n\n")[1].split('"""')[0]
    assert output_of(quorate_cluster, example) == textwrap.dedent(promised)
