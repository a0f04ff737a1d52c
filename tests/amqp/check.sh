#!/usr/bin/env bash
# Tests the AMQP gateway of $QUORATE_BIN, or lints this directory. It builds no Rust; see README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/amqp
bin=$root/target/python/venv/bin
export RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy PYTHONPATH=$root/tests

lint() {
    cd "$here"
    "$root/client/python/check.sh" venv
    "$bin/ruff" check --config "$root/client/python/pyproject.toml" .
    "$bin/ruff" format --config "$root/client/python/pyproject.toml" --check .
    PYTHONPATH='' MYPYPATH=.. "$bin/mypy" --strict --follow-imports silent \
        --untyped-calls-exclude conformance --untyped-calls-exclude pika harness differential conftest.py
}

prepare() {
    if ! QUORATE_BIN=$(realpath -eq "$(command -v "${QUORATE_BIN:-quorate}")"); then
        echo "quorate not found: build it, and set QUORATE_BIN" >&2
        exit 1
    fi
    export QUORATE_BIN
    cd "$here"
    "$root/client/python/check.sh" venv
}

# The suites name fixed ports and public hosts, and one test mounts a small disk.
isolated() {
    exec unshare --map-root-user --net --mount sh -c 'ip link set lo up && exec "$@"' sh "$@"
}

case ${1:-} in
lint) lint ;;
test)
    prepare
    # A broken gateway can make every test wait for its deadline.
    exec "$bin/python" -m pytest --quiet --maxfail 5 -m "not full" "${@:2}"
    ;;
full)
    prepare
    ./prepare.sh
    isolated "$bin/python" -m pytest --verbose -m full "${@:2}"
    ;;
suite)
    prepare
    ./prepare.sh
    isolated "$bin/python" -m harness.suites "${@:2}"
    ;;
differential)
    prepare
    ./prepare.sh rabbitmq
    isolated "$bin/python" -m differential "${@:2}"
    ;;
*)
    echo "usage: $0 lint | test|full [PYTEST ARGUMENTS...] | suite NAME [ARGUMENTS...] | differential SEEDS [OPTIONS...]" >&2
    exit 2
    ;;
esac
