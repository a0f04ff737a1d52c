#!/usr/bin/env bash
# Puts the clients, and the third-party suites of the full tier, in target/kafka.
# With the argument `clients`, it stops after the Python clients.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/kafka
export PIP_DISABLE_PIP_VERSION_CHECK=1

# cached NAME PINS COMMAND...: runs the command in an empty directory NAME, unless it has with the same pins.
cached() (
    exec 9>"$work/$1.lock" # checks may run at the same time
    flock 9
    key=$(echo "$*" && python3 --version && cksum <"$here/$2")
    if [[ -f $work/$1/key && $(<"$work/$1/key") == "$key" ]]; then return; fi
    echo "preparing $1" >&2
    rm -rf "${work:?}/$1"
    mkdir "$work/$1"
    cd "$work/$1"
    "${@:3}"
    echo "$key" >key
)

venv() {
    python3 -m venv .
    bin/pip install --quiet --no-compile --requirement "$here/$1"
}

unpack() {
    tar --extract --no-same-owner --strip-components "$1" --file "${@:2}"
}

kafka_python_sources() {
    ../kafka-python/bin/pip download --quiet --no-deps --no-binary kafka-python -r "$here/pins/sources.txt"
    unpack 1 ./*.tar.gz
    # The package lacks these two files. With an external broker, the classes do nothing.
    touch test/__init__.py
    echo 'from unittest.mock import Mock as ExternalService, Mock as SpawnedService' >test/service.py
}

kafkajs() {
    cp "$here"/pins/npm/package*.json .
    npm ci --silent --ignore-scripts --no-audit --no-fund
}

go_clients() {
    grep -v '^#' "$here/pins/go.txt" | xargs apt-get download -qq
    for package in ./*.deb; do dpkg-deb --extract "$package" .; done
}

librdkafka() {
    local version=4.11.1+2.16.0 cache=${CARGO_HOME:-$HOME/.cargo}/registry/cache
    local crate=rdkafka-sys-$version.crate
    # `cargo info` downloads a crate without its dependencies.
    compgen -G "$cache/*/$crate" >/dev/null || (cd / && cargo info --quiet "rdkafka-sys@$version" >/dev/null)
    find "$cache" -name "$crate" -exec cp {} . \;
    sha256sum --check --quiet "$here/pins/librdkafka.txt"
    unpack 2 "$crate" "${crate%.crate}/librdkafka"
    # Without zstd, the suite silently leaves out that codec.
    apt-get download -qq 'libzstd-dev=1.5.4*'
    dpkg-deb --extract ./*.deb zstd
    export CPATH=$PWD/zstd/usr/include LIBRARY_PATH=$PWD/zstd
    # Link to the installed library, which dpkg itself needs.
    ln -s "$(ldconfig -p | awk '$1 == "libzstd.so.1" { print $NF; exit }')" zstd/libzstd.so
    {
        ./configure --no-download --disable-{optimization,debug-symbols,curl,gssapi,lz4-ext} --enable-{zlib,zstd} &&
            nice make --jobs "$(nproc)" libs &&
            nice make --jobs "$(nproc)" --directory tests build
    } >build.log 2>&1 || { tail -n 30 build.log >&2 && false; }
}

mkdir -p "$work"
cached clients requirements.txt venv requirements.txt
if [[ ${1:-} == clients ]]; then exit; fi
cached go pins/go.txt go_clients
cached kafka-python-2 pins/kafka-python-2.txt venv pins/kafka-python-2.txt
cached kafka-python pins/kafka-python.txt venv pins/kafka-python.txt
cached sources pins/sources.txt kafka_python_sources
cached quixstreams pins/quixstreams.txt venv pins/quixstreams.txt
cached npm pins/npm/package-lock.json kafkajs
cached librdkafka pins/librdkafka.txt librdkafka
