#!/usr/bin/env bash
# Runs one tier of the conformance suite. It builds no Rust; see README.md.
set -euo pipefail

case ${1:-} in
test) tier=(--slice) ;;
full) tier=() ;;
*)
    echo "usage: $0 test|full [PYTEST ARGUMENTS...]" >&2
    exit 2
    ;;
esac

root=$(cd "$(dirname "$0")/../.." && pwd)
QUORATE_NATIVE_DIR=$(realpath -m "${QUORATE_NATIVE_DIR:-$root/target/debug}")
[[ ${QUORATE_BIN:=quorate} != */* ]] || QUORATE_BIN=$(realpath -m "$QUORATE_BIN")
export QUORATE_BIN QUORATE_NATIVE_DIR
for program in "$QUORATE_BIN" "$QUORATE_NATIVE_DIR/quorate-conformance"; do
    if ! command -v "$program" >/dev/null; then
        echo "$program not found: build it, or set QUORATE_BIN and QUORATE_NATIVE_DIR" >&2
        exit 1
    fi
done

"$root/client/python/check.sh" prepare
"$root/client/typescript/check.sh" prepare
cd "$root/tests/conformance"
# A broken client can make every scenario wait for its deadline.
exec "$root/target/python/venv/bin/python" -m pytest --quiet --maxfail 5 "${tier[@]}" "${@:2}"
