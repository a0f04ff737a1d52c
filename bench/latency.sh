#!/usr/bin/env bash
# Measures latency against load for Quorate, RabbitMQ and NATS. See bench/README.md.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate}
runs=3 seconds=5 brokers=(quorate rabbitmq nats) loads=(250 1000 4000 16000 32000 64000)

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: [QUORATE=BINARY] [RIVALS=BINARY] bench/latency.sh [--runs 3] [--seconds 5]"; }

# measure BROKER: raises the load until the broker delivers less than 90 % of it.
measure() {
    local load report
    for load in "${loads[@]}"; do
        report=$("$generator" pipeline --producers 8 --consumers 8 --rate "$load" --seconds "$seconds" \
            --broker "$1" --nodes "$("$1_nodes")" --pids "$(pids "$1")" | jq -ce 'select(.verified)') ||
            { say "$1 failed or lost messages at $load/s" && return 1; }
        say "  $1, offered $load/s: $(jq .msgs_per_second <<<"$report")/s"
        jq -ce "select(.msgs_per_second >= 0.9 * $load) | .load = $load" <<<"$report" >>"$results" || break
    done
}

read_numbers "runs seconds" "$@"
missing=$(quorate_needs; rabbitmq_needs; nats_needs; command -v jq >/dev/null || echo jq)
[[ -z $missing ]] || { say "missing: $missing"; exit 1; }
find_generator || exit 1
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-latency.XXXXXX") || exit 1
trap 'stop quorate; stop rabbitmq; stop nats; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$bench/results"
results=$bench/results/latency-$(date +%Y%m%d-%H%M%S).jsonl

for run in $(seq "$runs"); do
    say "run $run of $runs"
    for broker in "${brokers[@]}"; do
        start "$broker" && measure "$broker" || exit 1
        stop "$broker"
        sync
    done
done
# A run that fell behind counts as infinitely slow, so a cell is empty unless most runs kept up.
jq -L "$bench" -rs --argjson runs "$runs" 'include "figures";
    def ms: . + [range($runs - length) | infinite] | median | if isinfinite then "–" else . / 1000 | pretty end;
    (["Offered per second", (("Quorate", "RabbitMQ", "NATS") | "\(.) p50, ms", "p99")] | row, (map("---") | row)),
    (group_by(.load)[] | [(.[0].load | thousands),
        ($ARGS.positional[] as $broker | map(select(.broker == $broker).end_to_end_us) | map(.p50), map(.p99) | ms)] | row)
' "$results" --args "${brokers[@]}"
say "raw figures: $results"
