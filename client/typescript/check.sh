#!/usr/bin/env bash
# Builds and checks the TypeScript client.
set -euo pipefail

usage() {
    cat <<END
usage: client/typescript/check.sh lint|prepare|test|package

  lint     type-aware eslint, prettier and tsc --strict
  prepare  compile, and copy the addon from \$QUORATE_NATIVE_DIR (default: target/debug)
  test     prepare, then run the tests against \$QUORATE_BIN (default: quorate in PATH)
  package  build the tarball, install it outside the checkout, and run the guide there
END
}

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
QUORATE_NATIVE_DIR=$(realpath -m "${QUORATE_NATIVE_DIR:-$here/../../target/debug}")
export QUORATE_NATIVE_DIR PATH=$here/node_modules/.bin:$PATH
[[ ${QUORATE_BIN:-} != */* ]] || QUORATE_BIN=$(realpath "$QUORATE_BIN")
cd "$here"

# Several checks may run at once.
build() { flock . node scripts/build.mjs install compile "$@"; }

run_tests() {
    flock . tsc --project tests
    # A client that keeps the process alive must fail the check instead of hanging it.
    timeout "$2" node --enable-source-maps --expose-gc --test-reporter spec "build/tests/$1.js"
}

case ${1:-} in
lint)
    build
    prettier --check --log-level warn src tests examples scripts ./*.mjs
    cd ../..
    eslint --config "$here/eslint.config.mjs" --max-warnings 0 --no-error-on-unmatched-pattern \
        client/typescript bench/clients tests/conformance
    ;;
prepare) build copy-addon ;;
test)
    build copy-addon
    run_tests all 15m
    ;;
package)
    build
    run_tests package 60m
    ;;
*)
    usage >&2
    exit 2
    ;;
esac
