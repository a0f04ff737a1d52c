#!/usr/bin/env bash
# Checks the Python client, in a virtual environment at target/python/venv.
#
#   venv            only creates the environment, which the suites in tests/ also use
#   lint            ruff and mypy
#   prepare         makes `import quorate` work there, with $QUORATE_NATIVE_DIR/libquorate_python.so
#   test [ARGS...]  prepares and runs pytest; the server is $QUORATE_BIN, or `quorate` on the PATH
#   package         installs a wheel, and the last commit by its git URL, and runs the guide with each
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/python
bin=$work/venv/bin
export PIP_DISABLE_PIP_VERSION_CHECK=1 RUFF_CACHE_DIR=$work/ruff MYPY_CACHE_DIR=$work/mypy
if [[ ${QUORATE_BIN:-} == */* ]]; then QUORATE_BIN=$(realpath -m "$QUORATE_BIN"); fi

venv() (
    mkdir -p "$work"
    exec 9>"$work/lock" # checks may run at the same time
    flock 9
    wanted=$(echo "$here" && python3 --version && cat "$here/requirements.txt")
    if [[ -f $work/venv/installed && $(<"$work/venv/installed") == "$wanted" ]]; then return; fi
    python3 -m venv --clear "$work/venv"
    "$bin/pip" install --quiet --no-compile --requirement "$here/requirements.txt"
    echo "$here/src" >"$("$bin/python" -c 'import site; print(site.getsitepackages()[0])')/quorate.pth"
    echo "$wanted" >"$work/venv/installed"
)

prepare() {
    venv
    local built=${QUORATE_NATIVE_DIR:-$root/target/debug}/libquorate_python.so
    local module=$here/src/quorate/_native.abi3.so
    if cmp -s "$built" "$module"; then return; fi
    # Writing in place would crash a process that has the module loaded.
    cp "$built" "$module.$$"
    mv "$module.$$" "$module"
}

lint() {
    venv
    cd "$here"
    local scripts=("$root/docs/site/stage.py" "$root/helm/image/notices.py" "$root/bench/scale.py")
    local paths=(. "$root/bench/clients" "$root/tests/conformance" "${scripts[@]}")
    "$bin/ruff" check --config pyproject.toml "${paths[@]}"
    "$bin/ruff" format --config pyproject.toml --check "${paths[@]}"
    "$bin/mypy" --strict src tests/typed_workflows.py "${scripts[@]}"
}

# Installs $2 in the new directory $1, and runs the guide there.
install_and_run() (
    mkdir "$1"
    cd "$1"
    python3 -m venv venv
    venv/bin/pip install --quiet --no-compile --constraint "$here/requirements.txt" "$2" pytest
    ls venv/lib/python*/site-packages/quorate/py.typed
    env -u PYTHONPATH venv/bin/python "$here/tests/guide.py"
)

package() {
    venv
    outside=$(mktemp -d)
    trap 'rm -rf "$outside"' EXIT
    CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
    export CARGO_TARGET_DIR
    (cd "$here" && "$bin/maturin" build --out "$outside/wheels")
    install_and_run "$outside/wheel" "$outside"/wheels/*.whl
    commit=$(git -C "$root" rev-parse HEAD)
    install_and_run "$outside/git" "git+file://$root@$commit#subdirectory=client/python"
}

case ${1:-} in
venv) venv ;;
lint) lint ;;
prepare) prepare ;;
package) package ;;
test)
    prepare
    cd "$here"
    unset PYTHONDONTWRITEBYTECODE # the tests start many interpreters
    exec "$bin/python" -m pytest --quiet "${@:2}"
    ;;
*)
    echo "usage: $0 venv | lint | prepare | test [ARGS...] | package" >&2
    exit 2
    ;;
esac
