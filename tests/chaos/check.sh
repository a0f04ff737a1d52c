#!/usr/bin/env bash
# Tests `quorate chaos` of $QUORATE_BIN with the examples, or lints them. It builds no Rust; see README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/chaos
python_tools=$root/target/python/venv/bin
node_tools=$root/client/typescript/node_modules/.bin
export PIP_DISABLE_PIP_VERSION_CHECK=1 RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy

# cached NAME COMMAND: runs the command, unless it has with the same pins.
cached() (
    mkdir -p "$work"
    exec 9>"$work/lock" # checks may run at the same time
    flock 9
    key=$(python3 --version && cksum "$here"/{requirements.txt,../amqp/requirements.txt})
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

link_client() {
    mkdir -p "$work/node_modules/@quorate"
    ln -sfn "$root/client/typescript" "$work/node_modules/@quorate/client"
}

lint() {
    "$root/client/python/check.sh" venv
    flock "$root/client/typescript" node "$root/client/typescript/scripts/build.mjs" install compile
    cd "$here"
    "$python_tools/ruff" check --config "$root/client/python/pyproject.toml" .
    "$python_tools/ruff" format --config "$root/client/python/pyproject.toml" --check .
    "$python_tools/mypy" .
    "$node_tools/prettier" --check --log-level warn '**/*.mts'
    "$node_tools/eslint" --config "$root/client/typescript/eslint.config.mjs" --max-warnings 0 .
    "$node_tools/tsc" --noEmit
}

prepare() {
    if ! QUORATE_BIN=$(realpath -eq "$(command -v "${QUORATE_BIN:-quorate}")"); then
        echo "quorate not found: build it, and set QUORATE_BIN" >&2
        exit 1
    fi
    "$root/client/python/check.sh" prepare
    "$root/client/typescript/check.sh" prepare
    cached venv python_packages
    cached node_modules link_client
    cd "$here"
    flock "$work/lock" "$node_tools/tsc" --noCheck
    export QUORATE_BIN CHAOS_JS=$work/js PATH=$work/venv/bin:${QUORATE_BIN%/*}:$PATH
}

case ${1:-} in
lint) lint ;;
test)
    prepare
    exec pytest --quiet --numprocesses 2 -m "not full" "${@:2}"
    ;;
full)
    prepare
    exec pytest --verbose -rP --numprocesses 3 --maxschedchunk 1 -m full "${@:2}"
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
