#!/usr/bin/env bash
# Overloads $QUORATE_BIN through every protocol, or lints this directory. It builds no Rust; see README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/overload
bin=$work/venv/bin
export PIP_DISABLE_PIP_VERSION_CHECK=1 RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy
export PYTHONPATH=$root/tests:$work/generated

# The environment is separate because the generated code and the Python client are both named `quorate`.
install() (
    mkdir -p "$work/generated"
    exec 9>"$work/lock" # checks may run at the same time
    flock 9
    versions=$root/client/python/requirements.txt
    wanted=$(echo "$here" && python3 --version && cat "$here/requirements.txt" "$versions")
    if [[ ! -f $work/venv/installed || $(<"$work/venv/installed") != "$wanted" ]]; then
        python3 -m venv --clear "$work/venv"
        "$bin/pip" install --quiet --no-compile --requirement "$here/requirements.txt" --constraint "$versions"
        echo "$wanted" >"$work/venv/installed"
    fi
    cd "$root/proto/proto"
    wanted=$(cat "$work/venv/installed" quorate/v1/*.proto | sha256sum)
    if [[ -f $work/generated/from && $(<"$work/generated/from") == "$wanted" ]]; then return; fi
    "$bin/python" -m grpc_tools.protoc -I. --python_out="$work/generated" --pyi_out="$work/generated" quorate/v1/*.proto
    sed -i '1i # mypy: ignore-errors' "$work"/generated/quorate/v1/*.pyi # protoc's stubs are not strict
    echo "$wanted" >"$work/generated/from"
)

lint() {
    install
    cd "$here"
    "$bin/ruff" check --config "$root/client/python/pyproject.toml" .
    "$bin/ruff" format --config "$root/client/python/pyproject.toml" --check .
    PYTHONPATH='' MYPYPATH=..:$work/generated "$bin/mypy" --strict --follow-imports silent \
        --untyped-calls-exclude conformance --untyped-calls-exclude pika drivers harness conftest.py idle.py
}

prepare() {
    if ! QUORATE_BIN=$(realpath -eq "$(command -v "${QUORATE_BIN:-quorate}")"); then
        echo "quorate not found: build it, and set QUORATE_BIN" >&2
        exit 1
    fi
    export QUORATE_BIN
    # The node and the load each hold thousands of sockets.
    if (($(ulimit -Sn) < 10000)); then ulimit -Sn 10000; fi
    install
    cd "$here"
}

case ${1:-} in
lint) lint ;;
test)
    prepare
    exec "$bin/python" -m pytest --quiet --tb short "${@:2}"
    ;;
idle)
    prepare
    exec "$bin/python" idle.py "${@:2}"
    ;;
*)
    echo "usage: $0 lint | test [PYTEST ARGUMENTS...] | idle [--count N] [--seconds N] [PROTOCOL...]" >&2
    exit 2
    ;;
esac
