#!/usr/bin/env bash
# Measures Quorate's AMQP gateway and RabbitMQ quorum queues with the same client. See bench/README.md.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate} quorate_amqp=1
systems=${SYSTEMS:-quorate rabbitmq} rows=${ROWS:-publish pipeline} via=${VIA:-leader}
runs=3 seconds=5 warmup=3 publishers=8 window=512 consumers=8 prefetch=512 ack=1

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() {
    cat <<END
usage: [VARIABLE=VALUE…] bench/amqp.sh [OPTION…]

--runs N        measurements per row and system [3]
--seconds N     length of a measurement [5]
--warmup N      seconds of load before it [3]
--publishers N  connections that publish, up to 64 [8]
--window N      unconfirmed messages per publisher [512]
--consumers N   connections that consume, up to 64 [8]
--prefetch N    unacknowledged messages per consumer [512]
--ack N         messages per basic.ack, up to the prefetch [1]

QUORATE  server binary [target/release/quorate]
SYSTEMS  [quorate rabbitmq]
ROWS     [publish pipeline]
VIA      the node that clients connect to: leader or follower [leader]
END
}

# RabbitMQ makes the node that declares a queue its leader.
leader_of() { if [[ $1 == quorate ]]; then node_of_role leader; else echo 1; fi; }

# load SYSTEM ROW: prints the generator's report.
load() {
    local leader node servers readers=0
    leader=$(leader_of "$1")
    [[ -n $leader ]] || { say "$1 has no leader"; return 1; }
    node=$leader
    [[ $via == leader ]] || node=$((leader % 3 + 1))
    [[ $2 == publish ]] || readers=$consumers
    IFS=, read -ra servers <<<"$(pids "$1")"
    say "  $1 $2: processes $(pids "$1"), leader ${servers[leader - 1]}"
    "$scratch/load" "leader-port=$("$1_amqp_port" "$leader")" "port=$("$1_amqp_port" "$node")" \
        "pid1=${servers[0]}" "pid2=${servers[1]}" "pid3=${servers[2]}" "warmup=$warmup" "seconds=$seconds" \
        "publishers=$publishers" "window=$window" "consumers=$readers" "prefetch=$prefetch" "ack=$ack" |
        jq ".leader = $leader" || return
    [[ $(leader_of "$1") == "$leader" ]] || { say "the leader changed"; return 1; }
}

# record SYSTEM ROW: appends one line to the results, even if the load fails.
record() {
    local report
    report=$(load "$1" "$2") || {
        (($? != 2)) || exit 2 # an option is out of range
        report='{"verified": false}'
        tail -n 5 "$scratch/$1"/n[123].out >&2
    }
    jq -c --arg system "$1" --arg row "$2" --arg via "$via" "{\$system, \$row, \$via, run: $run, seconds: $seconds,
        publishers: $publishers, window: $window, consumers: $consumers, prefetch: $prefetch, ack: $ack} + ." <<<"$report" |
        tee -a "$results" | jq -r 'if .verified then "    \(.msgs_per_second | round)/s" else "    FAILED" end' >&2
}

read_numbers "runs seconds warmup publishers window consumers prefetch ack" "$@"
[[ $via == leader || $via == follower ]] || { usage >&2; exit 2; }
for row in $rows; do
    [[ $row == publish || $row == pipeline ]] || { usage >&2; exit 2; }
done
for system in $systems; do
    [[ $system == quorate || $system == rabbitmq ]] || { usage >&2; exit 2; }
    missing=$("${system}_needs")
    [[ -z $missing ]] || { say "$system needs $missing: see bench/README.md"; exit 1; }
done
command -v jq >/dev/null || { say "jq is missing"; exit 1; }
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-amqp.XXXXXX") || exit 1
trap 'stop quorate; stop rabbitmq; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
"${CC:-cc}" -std=gnu11 -O2 -Wall -Wextra -Werror -o "$scratch/load" "$bench"/amqp/*.c -lrabbitmq ||
    { say "the load generator needs a C compiler and librabbitmq-dev"; exit 1; }
mkdir -p "$bench/results"
results=$bench/results/amqp-$(date +%Y%m%d-%H%M%S).jsonl

for run in $(seq "$runs"); do
    say "run $run of $runs"
    for system in $systems; do
        start "$system" || exit 1
        for row in $rows; do
            record "$system" "$row"
        done
        stop "$system"
        sync
    done
done
printf '%s' "$(date +%F), $(nproc) cores, $(stat -f -c %T "$scratch"), $runs × $seconds s"
[[ $systems != *quorate* ]] || printf ', %s' "$("$quorate" --version)"
[[ $systems != *rabbitmq* ]] || printf ', rabbitmq %s' "$(rabbitmq_version)"
printf '. Median (minimum–maximum).\n%s\n\n' \
    "Via the $via: $publishers publishers, window $window; $consumers consumers, prefetch $prefetch, $ack per acknowledgement."
jq -L "$bench" -rs -f "$bench/amqp/table.jq" "$results"
say "raw figures: $results"
jq -es 'length > 0 and all(.verified)' "$results" >/dev/null
