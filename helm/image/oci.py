#!/usr/bin/env python3
"""Makes the container image of Quorate from a release build, without Docker and without a registry.

The result is an OCI archive that `docker load`, `podman load`, `ctr images import` and `skopeo copy` read. The same
program, packages and SOURCE_DATE_EPOCH give the same archive, byte for byte.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True  # the repository stays as it is

import debian  # noqa: E402
import notices  # noqa: E402
import sbom  # noqa: E402

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
USER = 65532
DATA = "var/lib/quorate"
# By the field e_machine of the program: the architecture's name in images and Debian, and in the names of tools.
MACHINES = {62: ("amd64", "x86_64"), 183: ("arm64", "aarch64")}
NOWHERE = "/nonexistent:/nonexistent"
FILES = {
    "etc/passwd": f"root:x:0:0:root:{NOWHERE}\nquorate:x:{USER}:{USER}:Quorate:{NOWHERE}\n",
    "etc/group": f"root:x:0:\nquorate:x:{USER}:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}


class Layer:
    """Files of the image, written in the order of their names."""

    def __init__(self, epoch):
        self.epoch = epoch
        self.entries = {}

    def add(self, path, content=b"", **fields):
        member = tarfile.TarInfo(path)
        member.mode, member.mtime = 0o644, self.epoch
        for name, value in fields.items():
            setattr(member, name, value)
        member.size = len(content)
        for parent in Path(path).parents:
            if str(parent) != "." and str(parent) not in self.entries:
                self.add(str(parent), type=tarfile.DIRTYPE, mode=0o755)
        self.entries[path] = (member, content)

    def tar(self):
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as archive:
            for _, (member, content) in sorted(self.entries.items()):
                archive.addfile(member, io.BytesIO(content))
        return buffer.getvalue()


def system(packages, pins):
    """What the program needs around it. This layer is the same for every build with the same packages."""
    layer = Layer(0)
    for directory in ("dev", "proc", "run", "sys"):
        layer.add(directory, type=tarfile.DIRTYPE, mode=0o755)
    layer.add("tmp", type=tarfile.DIRTYPE, mode=0o1777)
    layer.add(DATA, type=tarfile.DIRTYPE, mode=0o750, uid=USER, gid=USER)
    for path, content in FILES.items():
        layer.add(path, content.encode())
    authorities = []
    for name, package in packages.items():
        layer.add(f"var/lib/dpkg/status.d/{name}", debian.control(package))
        for member, content in debian.unpack(package, pins[name]["files"]):
            if member.name.endswith(".crt"):
                authorities.append((member.name, content.rstrip() + b"\n"))
                continue
            fields = {"type": member.type, "linkname": member.linkname, "mtime": int(member.mtime)}
            layer.add(member.name, content, mode=member.mode & 0o755, **fields)
    layer.add("etc/ssl/certs/ca-certificates.crt", b"".join(content for _, content in sorted(authorities)))
    return layer


def tool(name, cpu):
    """A program of binutils or LLVM that reads files of this architecture."""
    names = [f"{cpu}-linux-gnu-{name}", *([name] if platform.machine() == cpu else []), f"llvm-{name}"]
    found = next(filter(None, map(shutil.which, names)), None)
    if not found:
        raise SystemExit(f"error: none of {', '.join(names)} is here\n  what to do: install binutils or llvm")
    return found


def check(program, cpu, layer, pins):
    """The image has the libraries that the program asks for, in a version that is new enough."""
    asked = subprocess.run([tool("objdump", cpu), "-p", program], check=True, stdout=subprocess.PIPE, text=True).stdout
    names = {Path(path).name for path in layer.entries}
    missing = [name for name in re.findall(r"NEEDED +(\S+)", asked) if name not in names]
    if missing:
        raise SystemExit(f"error: the image has no {', '.join(missing)}, which the program needs")

    def number(version):
        return tuple(map(int, version.split(".")))

    newest = max(re.findall(r"GLIBC_([\d.]+)", asked), key=number, default="0")
    has = pins["libc6"]["version"].split("-")[0]
    if number(newest) > number(has):
        raise SystemExit(f"error: the program needs glibc {newest}, and the image has {has}\n"
                         "  what to do: build it on Debian 12, or on another system with that glibc or an older one")


def strip(program, cpu, crates, debug):
    """The program without debug lines, which go into a file of their own if one is named; with a list of its crates."""
    objcopy = tool("objcopy", cpu)
    with tempfile.TemporaryDirectory() as scratch:
        listed, result = Path(scratch, "crates"), Path(scratch, "quorate")
        listed.write_bytes(sbom.auditable(crates))
        section = f"--add-section=.dep-v0={listed}"
        subprocess.run([objcopy, "--strip-debug", section, program, result], check=True)
        if debug:
            subprocess.run([objcopy, "--only-keep-debug", program, debug], check=True)
        return result.read_bytes()


def settings(arguments):
    """The settings of the image: those of the last stage of the Dockerfile, which has one instruction on each line."""
    config = {"Env": [], "ExposedPorts": {}, "Volumes": {}, "Labels": {}}
    for line in (HERE / "Dockerfile").read_text().split("FROM scratch\n")[1].splitlines():
        instruction, _, rest = line.partition(" ")
        rest = re.sub(r"\$(\w+)", lambda match: arguments[match[1]], rest)
        if instruction == "LABEL":
            config["Labels"].update(word.split("=", 1) for word in shlex.split(rest))
        elif instruction == "ENV":
            config["Env"] += shlex.split(rest)
        elif instruction == "EXPOSE":
            config["ExposedPorts"].update((port, {}) for port in rest.split())
        elif instruction == "VOLUME":
            config["Volumes"].update((path, {}) for path in json.loads(rest))
        elif instruction == "ENTRYPOINT":
            config["Entrypoint"] = json.loads(rest)
        elif instruction in ("USER", "STOPSIGNAL", "WORKDIR"):
            config[{"USER": "User", "STOPSIGNAL": "StopSignal", "WORKDIR": "WorkingDir"}[instruction]] = rest
        elif instruction not in ("COPY", "ARG", ""):
            raise SystemExit(f"error: oci.py does not know the instruction {instruction} of the Dockerfile")
    return config


class Archive:
    """An OCI layout in a tar, with the additional list that Docker before version 25 reads."""

    def __init__(self):
        self.files = {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}

    def blob(self, kind, data):
        digest = hashlib.sha256(data).hexdigest()
        self.files[f"blobs/sha256/{digest}"] = data
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    def json(self, kind, value):
        return self.blob(kind, json.dumps(value, separators=(",", ":")).encode())

    def write(self, output):
        output.parent.mkdir(parents=True, exist_ok=True)
        layer = Layer(0)
        for path, content in self.files.items():
            layer.add(path, content)
        output.write_bytes(layer.tar())


def compress(data):
    """With a header that names no time and no file."""
    buffer = io.BytesIO()
    with gzip.GzipFile(filename="", mode="wb", fileobj=buffer, mtime=0) as file:
        file.write(data)
    return buffer.getvalue()


def full_name(tag):
    """The name as containerd and Kubernetes complete it."""
    first, slash, _ = tag.partition("/")
    if slash and (first == "localhost" or "." in first or ":" in first):
        return tag
    return f"docker.io/{tag}" if slash else f"docker.io/library/{tag}"


def archive(layers, architecture, config, tag, epoch):
    """The archive, and the digest by which a registry would know the image."""
    result, created = Archive(), sbom.timestamp(epoch)
    tars = [(name, layer.tar()) for name, layer in layers.items()]
    blobs = [result.blob("layer.v1.tar+gzip", compress(tar)) for _, tar in tars]
    image = result.json("config.v1+json", {
        "created": created,
        "architecture": architecture,
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(tar).hexdigest()}" for _, tar in tars]},
        "history": [{"created": created, "created_by": name} for name, _ in tars],
    })
    manifest = result.json("manifest.v1+json", {
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": image,
        "layers": blobs,
    })
    names = {"io.containerd.image.name": full_name(tag), "org.opencontainers.image.ref.name": tag.rpartition(":")[2]}
    listed = {**manifest, "platform": {"architecture": architecture, "os": "linux"}, "annotations": names}
    index = {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [listed]}
    result.files["index.json"] = json.dumps(index).encode()

    def path(blob):
        return "blobs/" + blob["digest"].replace(":", "/")

    old = [{"Config": path(image), "RepoTags": [tag], "Layers": [path(blob) for blob in blobs]}]
    result.files["manifest.json"] = json.dumps(old).encode()
    return result, manifest["digest"]


def git(*arguments):
    """What git says of the repository; nothing where there is none."""
    try:
        run = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
    except FileNotFoundError:
        return ""
    return run.stdout.strip()


def options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", nargs="?", type=Path, default=ROOT / "target/release/quorate",
                        help="the built program [default: target/release/quorate]")
    parser.add_argument("--output", type=Path, help="the archive [default: target/image/quorate-ARCHITECTURE.tar]")
    parser.add_argument("--tag", help="name of the image, with or without a tag [default: quorate:VERSION]")
    parser.add_argument("--revision", help="the commit of the program, for a label [default: that of the repository]")
    parser.add_argument("--debug", type=Path, help="write the program's debug lines into this file")
    parser.add_argument("--tree", type=Path, help="write the files of the image into this directory, and no archive")
    parser.add_argument("--cache", type=Path, default=ROOT / "target/image/packages",
                        help="where the Debian packages are kept [default: target/image/packages]")
    parser.add_argument("--pin", action="store_true", help="pin the newest Debian packages, and end")
    return parser.parse_args()


def look(program):
    """The architecture of the program, and the name of its processor."""
    if not program.is_file():
        raise SystemExit(f"error: there is no {program}\n  what to do: build it with `cargo build --release`")
    with program.open("rb") as file:
        head = file.read(20)
    machine = int.from_bytes(head[18:20], "little")
    if head[:4] != b"\x7fELF" or machine not in MACHINES:
        raise SystemExit(f"error: {program} is no program for Linux on amd64 or arm64")
    return MACHINES[machine]


def contents(given, architecture, cpu, epoch):
    """The layers of the image by their names, and the version of the program."""
    pins = debian.load()
    base = system(debian.fetch(given.cache.resolve(), architecture), pins["packages"])
    check(given.program, cpu, base, pins["packages"])
    crates = sbom.crates(ROOT, f"{cpu}-unknown-linux-gnu")
    own = Layer(epoch)
    own.add("usr/bin/quorate", strip(given.program, cpu, crates, given.debug), mode=0o755)
    lock = (ROOT / "Cargo.lock").read_text()
    own.add("usr/share/doc/quorate/quorate.cdx.json", sbom.cyclonedx(crates, pins, architecture, lock, epoch))
    for licence in ("LICENSE-APACHE", "LICENSE-MIT"):
        own.add(f"usr/share/doc/quorate/{licence}", (ROOT / licence).read_bytes())
    own.add("usr/share/doc/quorate/LICENSE-THIRD-PARTY", notices.collect("quorate-cli", f"{cpu}-unknown-linux-gnu"))
    return {"Debian packages": base, "quorate": own}, crates[0]["version"]


def main():
    given = options()
    if given.pin:
        return debian.pin(given.cache.resolve())
    architecture, cpu = look(given.program)
    epoch = int(os.environ.get("SOURCE_DATE_EPOCH") or git("log", "-1", "--format=%ct") or 0)
    layers, version = contents(given, architecture, cpu, epoch)
    if given.tree:
        for layer in layers.values():
            with tarfile.open(fileobj=io.BytesIO(layer.tar())) as files:
                files.extraction_filter = lambda member, _: member
                files.extractall(given.tree)
        return None
    config = settings({"VERSION": version, "REVISION": given.revision or git("rev-parse", "HEAD")})
    tag = given.tag or "quorate"
    if ":" not in tag.rpartition("/")[2]:
        tag += f":{version}"
    result, digest = archive(layers, architecture, config, tag, epoch)
    output = given.output or ROOT / f"target/image/quorate-{architecture}.tar"
    result.write(output)
    print(f"{tag} linux/{architecture} {digest}")
    print(f"{output} {output.stat().st_size / 1e6:.1f} MB")
    return None


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        raise SystemExit(f"error: {error.cmd[0]} ended with exit code {error.returncode}")
