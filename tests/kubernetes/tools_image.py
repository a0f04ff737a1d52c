"""Writes image.tar with the given programs and libraries. It sleeps by default, to serve as pause image."""

import sys
from pathlib import Path

import debian
import oci

files = [Path(argument) for argument in sys.argv[1:]]
layer = oci.Layer(0)
for file in files:
    directory = "usr/lib" if ".so" in file.suffixes else "bin"
    layer.add(f"{directory}/{file.name}", file.read_bytes(), mode=0o755)
config = {"Cmd": ["busybox", "sleep", "inf"], "User": "65532:65532", "Env": ["PATH=/bin"]}
architecture, _ = oci.look(files[0])
packages = debian.fetch(oci.ROOT / "target/image/packages", architecture)
layers = {"system": oci.system(packages, debian.load()["packages"]), "tools": layer}
archive, _ = oci.archive(layers, architecture, config, "registry.example/tools:1", 0)
archive.write(Path("image.tar"))
