#!/usr/bin/env bash
# Counts what one message costs three nodes when nothing is batched. See bench/README.md.
set -euo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cli=$(realpath -e "${QUORATE:-$bench/../target/release/quorate}")
quorate=$cli seconds=3
rows=(publish deliver commit)
declare -A names=(
    [publish]='Publish'
    [deliver]='Acknowledge, and deliver the next'
    [commit]='Publish, deliver and commit a transaction'
)
declare -A kernel user

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: [QUORATE=BINARY] bench/small.sh [--seconds 3]"; }

ask() { "$cli" "$@" --endpoint "$(quorate_endpoints)"; }

# fill COUNT: the backlog for `deliver`.
fill() {
    backlog=$1
    ask queue create backlog >/dev/null
    head -c $((768 * backlog)) /dev/urandom | base64 -w 1024 | ask publish backlog --file - >/dev/null
}

# load ROW RATE: prints the number of messages. Transactions are paced, so that they do not share entries.
load() {
    local single=(--producers 1 --window 1 --seconds "$seconds" --warmup 0s -o json)
    case $1 in
    publish) ask bench publish "${single[@]}" ;;
    commit) ask bench transact "${single[@]}" --consumers 1 --depth 1 --rate "$2" ;;
    deliver) ask receive backlog --credit 1 --count "$backlog" --body | wc -l | jq '{verified: true, messages: .}' ;;
    esac | jq -e 'select(.verified).messages'
}

count_in_kernel() {
    local row perf messages
    start quorate
    fill 2000
    for row in "${rows[@]}"; do
        perf stat -x , -e raw_syscalls:sys_enter,context-switches -p "$(pids quorate)" -o "$scratch/counts" &
        perf=$!
        sleep 0.3
        messages=$(load "$row" 200)
        kill -INT $perf
        wait $perf || true
        kernel[$row]=$(awk -F , -v n="$messages" '/^[0-9]/ { printf "%.0f | ", $1 / n }' "$scratch/counts")
    done
    stop quorate
}

# callgrind COMMAND: for each node.
callgrind() {
    local pid
    for pid in $(pids quorate | tr , ' '); do
        vgdb --pid="$pid" "$@" >/dev/null 2>&1
    done
}

count_in_user_space() {
    local row messages quorate=$scratch/traced
    # Under Valgrind a node is slow, and cannot map as much.
    cat >"$quorate" <<END
#!/bin/bash
[[ \$1 == serve ]] || exec ${cli@Q} "\$@"
exec valgrind --tool=callgrind --compress-strings=no --instr-atstart=no --callgrind-out-file=${scratch@Q}/profile.%p \
    ${cli@Q} "\$@" --heartbeat 500ms --election-timeout 3s --map-bytes-max 4GiB
END
    chmod +x "$quorate"
    start quorate
    callgrind instrumentation on
    fill 200
    for row in "${rows[@]}"; do
        callgrind zero
        messages=$(load "$row" 20)
        callgrind dump
        user[$row]=$(awk -v n="$messages" '
            /^summary:/ { instructions += $2 }
            /^cfn=/ { allocates = /__rust_(alloc|alloc_zeroed|realloc)$/ }
            /^calls=/ && allocates { allocations += substr($1, 7) }
            END { printf "%.0f | %.0f |", instructions / n / 1000, allocations / n }' "$scratch"/profile.*.*)
        rm "$scratch"/profile.*.*
    done
    stop quorate
}

read_numbers seconds "$@"
for tool in jq perf valgrind vgdb; do
    command -v $tool >/dev/null || { say "$tool is missing"; exit 1; }
done
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-small.XXXXXX")
trap 'set +e; stop quorate; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
count_in_kernel
count_in_user_space
echo '| Per message | System calls | Context switches | Thousand instructions | Allocations |'
echo '|---|---|---|---|---|'
for row in "${rows[@]}"; do
    echo "| ${names[$row]} | ${kernel[$row]}${user[$row]}"
done
