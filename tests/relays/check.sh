#!/usr/bin/env bash
# Tests `quorate outbox` and `quorate push` of $QUORATE_BIN, or lints the tests. It builds no Rust; see README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/relays
export PIP_DISABLE_PIP_VERSION_CHECK=1 RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy

# cached NAME COMMAND: runs the command, unless it has with the same pins.
cached() (
    mkdir -p "$work"
    exec 9>"$work/lock" # checks may run at the same time
    flock 9
    key=$(python3 --version && cksum "$here"/{requirements.txt,package-lock.json,../amqp/requirements.txt})
    if [[ -f $work/$1/key && $(<"$work/$1/key") == "$key" ]]; then return; fi
    "$2"
    echo "$key" >"$work/$1/key"
)

python_packages() {
    python3 -m venv --clear "$work/venv"
    "$work/venv/bin/pip" install --quiet --requirement "$here/requirements.txt"
    packages=$("$work/venv/bin/python" -c 'import site; print(site.getsitepackages()[0])')
    echo "$root/client/python/src" >"$packages/quorate.pth"
}

node_packages() {
    cp "$here"/package{,-lock}.json "$work"
    npm ci --prefix "$work" --loglevel error --ignore-scripts --prefer-offline --no-audit --no-fund >&2
    mkdir -p "$work/node_modules/@quorate"
    ln -s "$root/client/typescript" "$work/node_modules/@quorate/client"
}

# Unpacks Debian's PostgreSQL and PgBouncer, which needs no root and starts no service.
servers() {
    rm -rf "$work/servers" && mkdir "$work/servers" && cd "$work/servers"
    apt=(apt-get -qq -o "Dir::State::Lists=$PWD" -o "Dir::Cache=$PWD" -o Debug::NoLocking=1)
    mkdir partial && "${apt[@]}" update
    "${apt[@]}" download postgresql-15 postgresql-client-15 libpq5 pgbouncer libevent-2.1-7 libc-ares2
    for package in ./*.deb; do dpkg-deb --extract "$package" .; done
}

lint() {
    "$root/client/python/check.sh" venv
    cached venv python_packages
    cd "$here"
    tools=$root/target/python/venv/bin
    "$tools/ruff" check --config "$root/client/python/pyproject.toml" .
    "$tools/ruff" format --config "$root/client/python/pyproject.toml" --check .
    MYPYPATH=$here/.. "$tools/mypy" --strict --python-executable "$work/venv/bin/python" \
        --explicit-package-bases --follow-imports silent --untyped-calls-exclude conformance harness
}

prepare() {
    if ! QUORATE_BIN=$(realpath -eq "$(command -v "${QUORATE_BIN:-quorate}")"); then
        echo "quorate not found: build it, and set QUORATE_BIN" >&2
        exit 1
    fi
    "$root/client/python/check.sh" prepare
    "$root/client/typescript/check.sh" prepare
    cached venv python_packages
    cached node_modules node_packages
    cached servers servers
    cd "$here"
    export QUORATE_BIN RELAYS_WORK=$work PATH=$work/venv/bin:${QUORATE_BIN%/*}:$PATH
}

case ${1:-} in
lint) lint ;;
test)
    prepare
    exec pytest --quiet --numprocesses 2 -m "not full" "${@:2}"
    ;;
full)
    prepare
    exec pytest --verbose -rP -m full "${@:2}"
    ;;
run)
    prepare
    exec "${@:2}"
    ;;
*)
    echo "usage: $0 lint | test|full [PYTEST ARGUMENTS...] | run COMMAND..." >&2
    exit 2
    ;;
esac
