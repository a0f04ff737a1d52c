"""Writes image.tar with the given programs. It sleeps by default, so it is also the pause image."""

import sys
from pathlib import Path

import debian
import oci

programs = [Path(argument) for argument in sys.argv[1:]]
layer = oci.Layer(0)
for program in programs:
    layer.add(f"bin/{program.name}", program.read_bytes(), mode=0o755)
config = {"Cmd": ["busybox", "sleep", "inf"], "User": "65532:65532", "Env": ["PATH=/bin"]}
architecture, _ = oci.look(programs[0])
packages = debian.fetch(oci.ROOT / "target/image/packages", architecture)
layers = {"system": oci.system(packages, debian.load()["packages"]), "tools": layer}
archive, _ = oci.archive(layers, architecture, config, "registry.example/tools:1", 0)
archive.write(Path("image.tar"))
