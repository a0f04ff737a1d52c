#!/usr/bin/env bash
# Builds Quorate with profile-guided optimisation: once with counters, then with what they counted under load.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: bench/pgo.sh    (makes target/pgo/quorate)"; }
read_numbers "" "$@"
cd "$bench/.." || exit 1

out=$PWD/target/pgo
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
quorate=$out/$host/dist/quorate
# Only the tool of the compiler's own LLVM reads its counters.
profdata=$(command -v "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" || command -v "llvm-profdata-$llvm") ||
    { say "missing: llvm-profdata (rustup component add llvm-tools, or Debian's llvm-$llvm)"; exit 1; }
command -v jq >/dev/null || { say "missing: jq"; exit 1; }
# It would replace the flags of both builds.
[[ ! -v RUSTFLAGS ]] || { say "unset RUSTFLAGS"; exit 1; }

# build FLAG. With --target the flag is not used for build scripts, which would write counters, too.
build() {
    cargo build --profile dist --locked --target "$host" --target-dir "$out" --config "build.rustflags=['$1']" || exit 1
}

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-pgo.XXXXXX") || exit 1
trap 'stop quorate; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
export LLVM_PROFILE_FILE=$scratch/counters/%m.profraw

build -Cprofile-generate
start quorate || exit 1
for work in "publish --producers 1 --window 1" "pipeline --rate 500" "pipeline --rate 2000" pipeline transact \
    "publish --producers 16 --size 100" "publish --producers 16" "receive --producers 16 --messages 200000"; do
    say "$work"
    # shellcheck disable=SC2086
    "$quorate" bench $work --seconds 5 --warmup 0s --endpoint "$(quorate_endpoints)" >/dev/null || exit 1
done
# A node writes its counters when it ends.
stop quorate
"$profdata" merge --output "$out/quorate.profdata" "$scratch/counters" || exit 1
build "-Cprofile-use=$out/quorate.profdata"
cp "$quorate" "$out/quorate" && say "made $out/quorate"
