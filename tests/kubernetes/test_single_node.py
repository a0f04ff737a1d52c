"""The README's development node."""

from harness.common import documented


def test_a_single_node_needs_no_volume(space, release):
    space.run(documented("single-values.yaml"))
    assert "Succeeded" in space.run("helm test quorate")
    assert list(release.members()) == ["quorate-0"]
    assert space.get("pvc")["items"] == []
