#!/usr/bin/env bash
# Runs the Helm chart on a real Kubernetes, or lints this directory. See README.md.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/kubernetes
bin=$root/target/python/venv/bin
export RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy

lint() {
    "$root/client/python/check.sh" venv
    cd "$here"
    "$bin/ruff" check --config "$root/client/python/pyproject.toml" .
    "$bin/ruff" format --config "$root/client/python/pyproject.toml" --check .
    "$bin/mypy" --strict harness conftest.py
}

scenarios() {
    local cluster=() selected
    if [[ -n ${QUORATE_TEST_KUBECONFIG:-} ]]; then
        : "${QUORATE_TEST_LOAD_IMAGE:?set it to a command such as: kind load image-archive}"
        QUORATE_TEST_KUBECONFIG=$(realpath -e "$QUORATE_TEST_KUBECONFIG")
    elif [[ $EUID == 0 && -e /sys/fs/cgroup/memory/tasks ]]; then
        cluster=("$here/cluster/run.sh")
    else
        echo "starting a cluster needs root and cgroup v1: name one in QUORATE_TEST_KUBECONFIG" >&2
        exit 1
    fi
    if [[ -z ${QUORATE_BIN:-} ]]; then
        (cd "$root" && cargo build --locked --release --target-dir target)
        QUORATE_BIN=$root/target/release/quorate
    fi
    QUORATE_BIN=$(realpath -e "$(command -v "$QUORATE_BIN" || echo "$QUORATE_BIN")")
    export QUORATE_BIN
    "$root/client/python/check.sh" venv
    cd "$here"
    # Only one scenario needs the first release, which takes minutes to build.
    selected=$("$bin/python" -m pytest --collect-only "$@" --verbosity -1) || { echo "$selected" >&2 && exit 1; }
    if [[ $selected == *test_upgrade.py* ]]; then ./prepare.sh; else ./prepare.sh --without-old; fi
    # A broken chart can make every scenario wait for its deadline.
    exec "${cluster[@]}" "$bin/python" -m pytest --verbose --maxfail 3 "$@"
}

case ${1:-} in
lint) lint ;;
test) scenarios "${@:2}" ;;
*)
    echo "usage: $0 lint | test [PYTEST ARGUMENTS...]" >&2
    exit 2
    ;;
esac
