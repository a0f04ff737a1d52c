#!/usr/bin/env bash
# build_released.sh COMMIT: builds a released commit once, unoptimised, and prints the path of its
# program. It needs the Git history. The sources stay in target/tmp/released-COMMIT.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
sources=$root/target/tmp/released-$1
program=$sources/target/debug/quorate

mkdir -p "$sources"
exec 9>"$sources.lock" # tests may want the same release at the same time
flock 9
if [[ ! -x $program ]]; then
    git -C "$root" archive "$1" | tar -x -C "$sources"
    cd "$sources"
    sed -i '/^\[profile/,$d' Cargo.toml
    # A newer compiler finds more to object to, and a release cannot be corrected.
    CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false cargo build --locked --target-dir target \
        --config 'build.rustflags=["--cap-lints=allow"]'
fi
echo "$program"
