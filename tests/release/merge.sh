#!/usr/bin/env bash
# Combines the output of build.sh from several platforms in target/packages.
# A registry takes one npm tarball per version, so the result has every platform's addon.
set -euo pipefail
source "$(dirname "$0")/common.sh"

[[ $# -gt 0 ]] || fail "usage: $0 DIRECTORY..."
[[ ! -e $packages ]] || fail "$packages exists: move or delete it first"
for directory in "$@"; do verify_checksums "$directory"; done

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$packages"
for directory in "$@"; do
    cp "$directory"/quorate-* "$packages"
    tar -xzf "$directory/quorate-client-$(version).tgz" -C "$stage"
done
node "$root/client/typescript/scripts/release.mjs" "$stage/package" "$packages"
write_checksums
