#!/usr/bin/env bash
# Measures builds of Quorate in turns, each with its own `quorate bench`. bench/README.md says what the figures mean.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
runs=5 seconds=5
rows=${ROWS:-one-in-flight pipeline-500 pipeline-2000 pipeline publish-100 publish-1k publish-16k drain
kill-leader kill-busy-leader silent-leader}

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() {
    cat <<END
usage: [ROWS='ROW…'] bench/pair.sh PROGRAM… [--runs 5] [--seconds 5]

Ratios are to the first program. The rows: $rows
Only on request: single transact transact-2000 publish-json validate-json pipeline-json keyed-json
END
}

programs=()
while [[ -f ${1:-} && -x $1 ]]; do
    programs+=("$(realpath "$1")")
    shift
done
read_numbers "runs seconds" "$@"
((${#programs[@]})) || { usage >&2; exit 2; }
scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-pair.XXXXXX") || exit 1
trap 'stop quorate; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$bench/results"
results=$bench/results/pair-$(date +%Y%m%d-%H%M%S).jsonl

# What `quorate bench` is asked for in a row.
work() {
    case $1 in
    one-in-flight | *-leader) echo publish --producers 1 --window 1 ;;
    pipeline-500 | pipeline-2000) echo pipeline --rate "${1#*-}" ;;
    pipeline | transact) echo "$1" ;;
    publish-json) echo publish --producers 16 --body json ;;
    validate-json) echo publish --producers 16 --body json --schema-id 1 ;;
    pipeline-json) echo pipeline --body json ;;
    keyed-json) echo pipeline --body json --keys 10000 ;;
    single) echo pipeline --producers 64 --consumers 64 --window 1 ;;
    transact-2000) echo transact --rate 2000 ;;
    publish-100) echo publish --producers 16 --size 100 ;;
    publish-1k | publish-16k) echo publish --producers 16 --size "${1//[^0-9]/}KiB" ;;
    drain) echo receive --producers 16 --messages $((200000 * $2)) ;;
    *) return 1 ;;
    esac
}

# load ROW SECONDS: its report.
load() {
    local arguments
    read -ra arguments < <(work "$@") || { usage >&2; exit 2; }
    "$quorate" bench "${arguments[@]}" --seconds "$2" --warmup 0s --endpoint "$(quorate_endpoints)" -o json | tail -n 1
}

# The CPU time of the three servers so far, in ticks.
ticks() {
    local pid
    for pid in $(pids quorate | tr , ' '); do
        cat "/proc/$pid/stat"
    done | awk '{ all += $14 + $15 } END { print all }'
}

with_cpu() {
    local before report
    before=$(ticks)
    report=$(load "$1" "$seconds")
    jq -c ".cpu_us = $(($(ticks) - before)) / $(getconf CLK_TCK) * 1e6 / .messages" <<<"$report"
}

# without_leader ROW SIGNAL SECONDS: the leader gets the signal half a second after the load has begun.
without_leader() {
    local leader
    leader=$(<"$scratch/quorate/n$(node_of_role leader).pid")
    (sleep "0.5$((RANDOM % 10))" && kill "-$2" "$leader") &
    load "$1" "$3"
    wait $!
}

# measure ROW RUN PROGRAM: on a new cluster, after a second of the same load.
measure() {
    local row=$1 quorate=${programs[$3]} report
    start quorate || exit 1
    if [[ $row == validate-json ]]; then
        "$quorate" schema register orders "$bench/order.schema.json" --endpoint "$(quorate_endpoints)" >/dev/null || exit 1
    fi
    load "$row" 1 >/dev/null
    case $row in
    kill-leader) report=$(without_leader "$row" KILL 1) ;;
    kill-busy-leader) load publish-1k "$seconds" >/dev/null && sync && report=$(without_leader "$row" KILL 1) ;;
    silent-leader) report=$(without_leader "$row" STOP 3) ;;
    *) report=$(with_cpu "$row") ;;
    esac
    jq -ce --arg row "$row" "select(.verified) + {row: \$row, run: $2, program: $3}" <<<"$report" >>"$results" ||
        { say "$row of $quorate: no report, or what arrived is not what was sent"; exit 1; }
    # shellcheck disable=SC2046
    kill -KILL $(pids quorate | tr , ' ') 2>/dev/null
    stop quorate
    # Or the next one would wait for what this one has left to the disk.
    sync
}

for run in $(seq "$runs"); do
    say "run $run of $runs"
    for row in $rows; do
        for turn in "${!programs[@]}"; do
            measure "$row" "$run" $(((turn + run) % ${#programs[@]}))
        done
    done
done
jq -L "$bench" -rs -f "$bench/pairs.jq" "$results" --args "${programs[@]##*/}"
say "raw figures: $results"
