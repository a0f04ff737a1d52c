#!/usr/bin/env bash
# Tests the image that oci.py makes of a release build: made twice it is the same, it has what it should and nothing else,
# and it works as a container would run it, without rights and with a root that cannot be written.
#   helm/image/test.sh [PROGRAM]
set -euo pipefail
cd "$(dirname "$0")/../.."
program=${1:-target/release/quorate}
scratch=$(mktemp -d)
export SOURCE_DATE_EPOCH=1700000000
running=()

finish() {
    for pid in "${running[@]}"; do kill -KILL "$pid" 2>/dev/null || true; done
    rm -rf "$scratch"
}
trap finish EXIT
fail() { echo "FAILED: $*" >&2; exit 1; }
passed() { echo "ok: $*"; }

helm/image/oci.py "$program" --revision test --output "$scratch/image.tar"
helm/image/oci.py "$program" --revision test --output "$scratch/again.tar" >/dev/null
cmp "$scratch/image.tar" "$scratch/again.tar" || fail "two builds differ"
passed "two builds give the same archive"

mkdir "$scratch/layout" "$scratch/root" "$scratch/data"
tar -xf "$scratch/image.tar" -C "$scratch/layout"
# A program that is built for tests is not optimised, and larger than the one that is shipped.
most=60000000
[[ $program == */debug/* ]] && most=$(($(stat -c %s "$program") + 5000000))
python3 - "$scratch/layout" "$scratch/root" "$most" <<'PYTHON' || fail "the archive is not as it should be"
import hashlib, json, pathlib, sys, tarfile

layout, root = map(pathlib.Path, sys.argv[1:3])


def blob(entry):
    data = (layout / "blobs/sha256" / entry["digest"].split(":")[1]).read_bytes()
    assert hashlib.sha256(data).hexdigest() == entry["digest"].split(":")[1] and len(data) == entry["size"], entry
    return data


manifest = json.loads(blob(json.loads((layout / "index.json").read_text())["manifests"][0]))
image = json.loads(blob(manifest["config"]))
labels = image["config"]["Labels"]
for label in ("title", "description", "licenses", "version", "revision"):
    assert labels["org.opencontainers.image." + label], label
assert image["config"]["User"] == "65532:65532" and image["config"]["Entrypoint"] == ["/usr/bin/quorate"], image
size, programs = 0, []
for layer in manifest["layers"]:
    blob(layer)
    with tarfile.open(layout / "blobs/sha256" / layer["digest"].split(":")[1]) as files:
        files.extraction_filter = lambda member, _: member
        for member in files:
            size += member.size
            assert not member.mode & 0o6000, f"{member.name} gives rights"
            assert member.isfile() or member.isdir() or member.issym(), f"{member.name} is no file"
            if member.isfile() and member.mode & 0o111:
                programs.append(member.name)
            if not member.isdir():
                files.extract(member, root, set_attrs=False)
            else:
                (root / member.name).mkdir(exist_ok=True)
(root / "usr/bin/quorate").chmod(0o755)
for name in programs:
    (root / name).chmod(0o755)
others = [name for name in programs if not name.startswith("lib")]
assert others == ["usr/bin/quorate"], f"no shell, and nothing else that runs: {others}"
assert size < int(sys.argv[3]), size
bill = json.loads((root / "usr/share/doc/quorate/quorate.cdx.json").read_text())
names = {part["name"] for part in bill["components"]}
assert {"openraft", "heed", "libc6", "tzdata"} <= names and not {"turmoil", "syn"} & names, names
print(f"ok: {size / 1e6:.1f} MB in {len(manifest['layers'])} layers; user, labels, programs and {len(names)} components")
PYTHON

if command -v skopeo >/dev/null; then
    skopeo inspect "oci-archive:$scratch/image.tar" >/dev/null || fail "skopeo does not read the archive"
    passed "skopeo reads the archive"
fi
if command -v systemd-analyze >/dev/null; then
    # The program is not installed here: another one stands in its place.
    sed 's|^ExecStart=/usr/bin/quorate|ExecStart=/bin/true|' helm/image/quorate.service >"$scratch/quorate.service"
    systemd-analyze verify "$scratch/quorate.service" || fail "systemd does not take quorate.service"
    passed "systemd reads quorate.service"
fi

# A command of the image, as a container would run it: user 65532, no capabilities, the root read-only, all but /tmp and the data.
contained() {
    bwrap --ro-bind "$scratch/root" / --dev /dev --proc /proc --tmpfs /tmp --bind "$scratch/data" /var/lib/quorate \
        --unshare-user --uid 65532 --gid 65532 --unshare-pid --as-pid-1 --unshare-ipc --unshare-uts --cap-drop ALL \
        --clearenv --setenv PATH /usr/bin --setenv QUORATE_ENDPOINT "http://127.0.0.1:$port" \
        --chdir /var/lib/quorate --die-with-parent --info-fd 3 /usr/bin/quorate "$@" 3>"$scratch/info"
}
# Below the ports that the system gives to programs by itself.
port=$((10000 + RANDOM % 2000 * 10))
if ! command -v bwrap >/dev/null; then
    echo "SKIPPED: the image was NOT RUN, because there is no bwrap (Debian's package bubblewrap)" >&2
    exit 0
elif ! bwrap --ro-bind / / --unshare-user --uid 65532 --unshare-pid --proc /proc true; then
    echo "SKIPPED: the image was NOT RUN, because this machine does not permit bwrap to make namespaces" >&2
    exit 0
fi

# Starts a server, and waits until it says `ready`.
start() {
    contained "$@" >"$scratch/out" 2>"$scratch/err" &
    server=$!
    running+=("$server")
    for _ in $(seq 300); do
        if grep -q ready "$scratch/out"; then
            inside=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["child-pid"])' <"$scratch/info")
            return
        fi
        kill -0 "$server" 2>/dev/null || break
        sleep 0.1
    done
    cat "$scratch/out" "$scratch/err" >&2
    fail "quorate $1 was not ready within 30 s"
}
# Ends it as a container's runtime does.
stop() {
    kill -TERM "$inside"
    for _ in $(seq 200); do
        if ! kill -0 "$server" 2>/dev/null; then
            wait "$server" || fail "ended by SIGTERM, the server's exit code was $?"
            return
        fi
        sleep 0.1
    done
    fail "the server did not end within 20 s of SIGTERM"
}

start dev --nodes 3 --port-base "$port"
contained queue create orders --order total >/dev/null
contained publish orders "from the image" >/dev/null
contained receive orders --count 1 | grep -q "from the image" || fail "the message did not come back"
stop
passed "quorate dev: a message there and back, and an end in order"

node=(serve --name n1 --data-dir /var/lib/quorate/n1 --client-addr "127.0.0.1:$port" --peer-addr "127.0.0.1:$((port + 1))"
    --http-addr "127.0.0.1:$((port + 2))" --bootstrap "n1=127.0.0.1:$((port + 1))")
start "${node[@]}"
contained queue create orders >/dev/null
contained publish orders "kept" >/dev/null
stop
start "${node[@]}"
contained receive orders --count 1 | grep -q "kept" || fail "the message was not there after a restart"
stop
passed "quorate serve: ends in order at SIGTERM, and has its messages after a restart"
