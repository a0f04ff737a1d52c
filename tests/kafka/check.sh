#!/usr/bin/env bash
# Tests the Kafka gateway of $QUORATE_BIN, or lints this directory. It builds no Rust; see README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/kafka
python=$work/clients/bin/python
export RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy PYTHONPATH=$root/tests

lint() {
    cd "$here"
    "$root/client/python/check.sh" venv
    ./prepare.sh clients
    local bin=$root/target/python/venv/bin
    "$bin/ruff" check --config "$root/client/python/pyproject.toml" .
    "$bin/ruff" format --config "$root/client/python/pyproject.toml" --check .
    PYTHONPATH='' MYPYPATH=.. "$bin/mypy" --strict --follow-imports silent --python-executable "$python" \
        --untyped-calls-exclude conformance --untyped-calls-exclude protocol harness differential conftest.py \
        overload --exclude /test_
}

# The arguments go to prepare.sh.
prepare() {
    if ! QUORATE_BIN=$(realpath -eq "$(command -v "${QUORATE_BIN:-quorate}")"); then
        echo "quorate not found: build it, and set QUORATE_BIN" >&2
        exit 1
    fi
    export QUORATE_BIN
    cd "$here"
    ./prepare.sh "$@"
}

# The suites name fixed ports and other hosts.
isolated() {
    exec unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
}

case ${1:-} in
lint) lint ;;
test)
    prepare clients
    # A broken gateway can make every test wait for its deadline.
    exec "$python" -m pytest --quiet --maxfail 5 -m "not full" "${@:2}"
    ;;
full)
    prepare
    isolated "$python" -m pytest --verbose -m full "${@:2}"
    ;;
suite)
    prepare
    isolated "$python" -m harness.suites "${@:2}"
    ;;
differential)
    prepare clients
    exec "$python" -m differential "${@:2}"
    ;;
*)
    echo "usage: $0 lint | test|full [PYTEST ARGUMENTS...] | suite NAME [ARGUMENTS...] | differential ADDRESS SEEDS" >&2
    exit 2
    ;;
esac
