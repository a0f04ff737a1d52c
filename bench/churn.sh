#!/usr/bin/env bash
# Publishes, consumes and acknowledges for a long time. Shows whether files, memory and latency stay as they began.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate}
rounds=12 seconds=300 rate=300 size=16384

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: bench/churn.sh [--rounds 12] [--seconds 300] [--rate 300] [--size 16384]"; }

read_numbers "rounds seconds rate size" "$@"

[[ -z $(quorate_needs) ]] || { say "missing: $(quorate_needs)"; exit 1; }
scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-churn.XXXXXX") || exit 1
clean() {
    [[ -n ${load:-} ]] && kill "$load" 2>/dev/null
    stop quorate
    rm -rf "$scratch"
}
trap clean EXIT
trap 'exit 130' INT TERM HUP

ask() { "$quorate" "$@" --endpoint "$(quorate_endpoints)"; }

# Appends the MiB of each node's log and of its anonymous memory to files of the round.
look() {
    local node
    for node in 1 2 3; do
        du -sm "$scratch/quorate/n$node/log" 2>/dev/null | cut -f 1 >>"$scratch/round/log$node"
        awk '/^RssAnon/ { print int($2 / 1024) }' "/proc/$(<"$scratch/quorate/n$node.pid")/status" >>"$scratch/round/memory"
    done
}

# The least and the greatest figure in a file of the round.
span() { sort -n "$scratch/round/$1" | sed -n '1p;$p' | uniq | paste -sd -; }

start quorate && ask queue create waiting >/dev/null || exit 1
echo "| until second | messages | confirm p50, µs | p99, µs | log of each node, MiB | memory of a node, MiB |"
echo "|---|---|---|---|---|---|"
for round in $(seq "$rounds"); do
    rm -rf "$scratch/round" && mkdir "$scratch/round"
    # These outlive their part of the log.
    seq -f "$round-%01000g" 100 | tee -a "$scratch/sent" | ask publish waiting --file - >/dev/null || exit 1
    "$quorate" bench pipeline --producers 8 --consumers 8 --rate "$rate" --size "$size" --seconds "$seconds" -o json \
        --endpoint "$(quorate_endpoints)" >"$scratch/round/report" &
    load=$!
    while kill -0 "$load" 2>/dev/null; do
        look
        sleep 2
    done
    wait "$load" || { say "round $round: the load failed"; exit 1; }
    load=
    figures=$(tail -n 1 "$scratch/round/report" |
        jq -er 'select(.verified) | "\(.messages) | \(.confirm_us.p50) | \(.confirm_us.p99)"') ||
        { say "round $round: what arrived is not what was sent"; exit 1; }
    echo "| $((round * seconds)) | $figures | $(span log1), $(span log2), $(span log3) | $(span memory) |"
done
ask read waiting --body | cmp - "$scratch/sent" || { say "the waiting messages have changed"; exit 1; }
