#!/usr/bin/env bash
# Measures Quorate's Kafka gateway and Apache Kafka with librdkafka, beside the native client. See bench/README.md.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate} quorate_kafka=1
all_systems='quorate kafka kafka-sync native'
all_rows='produce-1k produce-100 idempotent-1k idempotent-100 fetch-1k fetch-100 round-trip kill-leader'
systems=${SYSTEMS:-$all_systems} rows=${ROWS:-$all_rows}
runs=3 seconds=3 warmup=8 window=8192

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"
# shellcheck source=bench/kafka/cluster.sh
source "$bench/kafka/cluster.sh"

usage() {
    cat <<END
usage: [VARIABLE=VALUE…] bench/kafka.sh [OPTION…]

--runs N     measurements per row and system [3]
--seconds N  length of a measurement [3]
--warmup N   seconds of each load before Apache Kafka is measured [8]
--window N   unconfirmed messages [8192]

QUORATE     server binary [target/release/quorate]
KAFKA_HOME  an unpacked Apache Kafka, 3.9 or 4.x [none: Kafka is skipped]
SYSTEMS     [$all_systems]
ROWS        [$all_rows]
END
}

cluster_of() { if [[ $1 == kafka* ]]; then echo kafka; else echo quorate; fi; }

# Sets $loads to those that measure $rows. A fetch reads what a produce wrote, and the kill comes last.
choose_loads() {
    local row load
    for row in $rows; do
        [[ " $all_rows " == *" $row "* ]] || { usage >&2; exit 2; }
    done
    loads=()
    for load in $all_rows; do
        [[ " ${rows//fetch/produce} " != *" $load "* ]] || loads+=("$load")
    done
}

check_systems() {
    local system missing
    if [[ -z ${SYSTEMS:-} && -z ${KAFKA_HOME:-} ]]; then
        say "skipping Apache Kafka: KAFKA_HOME is not set"
        systems='quorate native'
    fi
    for system in $systems; do
        [[ " $all_systems " == *" $system "* ]] || { usage >&2; exit 2; }
        missing=$("$(cluster_of "$system")_needs")
        [[ -z $missing ]] || { say "$system needs ${missing//$'\n'/, }: see bench/README.md"; exit 1; }
    done
}

# librdkafka CLUSTER TOPIC LOAD BYTES SECONDS WINDOW
librdkafka() {
    local servers=127.0.0.1:$((quorate_port + 4)),127.0.0.1:$((quorate_port + 14)),127.0.0.1:$((quorate_port + 24))
    [[ $1 == quorate ]] || servers=$(kafka_nodes)
    "$scratch/load" "$servers" "$(pids "$1")" "${@:2}"
}

# native ROW WORK BYTES SECONDS WINDOW
native() {
    "$quorate" bench "$2" --size "$3" --producers 1 --seconds "$4" --window "$5" -o json --endpoint "$(quorate_endpoints)" |
        jq -ec --arg row "$1" 'select(.verified) | {$row, msgs_per_second}'
}

# load SYSTEM LOAD TOPIC SECONDS WINDOW: prints a line for each row that it measures.
load() {
    local cluster size=${2##*-} bytes=1024
    cluster=$(cluster_of "$1")
    [[ $size != 100 ]] || bytes=100
    case $1:$2 in
    native:produce-*) native "$2" publish "$bytes" "$4" "$5" && native "fetch-$size" receive "$bytes" "$4" "$5" ;;
    native:*) ;;
    *:round-trip) librdkafka "$cluster" "$3" "$2" "$bytes" "$4" "$5" ;;
    *:kill-leader) librdkafka "$cluster" "$3" "$2" 100 3 16 ;;
    *) librdkafka "$cluster" "$3" "${2%-*}" "$bytes" "$4" "$5" | jq -c ".row += \"-$size\"" ;;
    esac
}

# A small window makes many requests, which is what the JVM needs to compile their code, and writes little.
warm_up() {
    local load duration=1
    [[ $1 != kafka* ]] || duration=$warmup
    for load in "${loads[@]}"; do
        [[ $load == kill-leader ]] || load "$1" "$load" "warm-$load" "$duration" 16 >/dev/null || return
    done
}

# record SYSTEM LOAD: appends to the results, even if the load fails.
record() {
    local report
    # What an earlier load left in the page cache is not written during this one.
    sync
    report=$(load "$1" "$2" "$2" "$seconds" "$window") || {
        report="{\"row\": \"$2\", \"verified\": false}"
        tail -n 5 "$scratch/$(cluster_of "$1")"/n[123].out >&2
    }
    jq -c --arg system "$1" --arg rows "$rows" "{\$system, run: $run, seconds: $seconds, window: $window, verified: true} + .
        | select((.verified | not) or (.row | IN(\$rows | splits(\" +\"))))" <<<"$report" | tee -a "$results" |
        jq -r '"  \(.system) \(.row): " + if .verified | not then "FAILED"
            elif .msgs_per_second then "\(.msgs_per_second | round)/s" else "\(.p50_ms // .pause_ms) ms" end' >&2
}

stop_all() { stop quorate; kafka_stop; }

read_numbers "runs seconds warmup window" "$@"
choose_loads
check_systems
command -v jq >/dev/null || { say "jq is missing"; exit 1; }
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-kafka.XXXXXX") || exit 1
trap 'stop_all; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
"${CC:-cc}" -std=gnu11 -O2 -Wall -Wextra -Werror -o "$scratch/load" "$bench"/kafka/*.c -lrdkafka ||
    { say "the load generator needs a C compiler and librdkafka-dev"; exit 1; }
mkdir -p "$bench/results"
results=$bench/results/kafka-$(date +%Y%m%d-%H%M%S).jsonl

for run in $(seq "$runs"); do
    say "run $run of $runs"
    for system in $systems; do
        kafka_sync=
        [[ $system != kafka-sync ]] || kafka_sync=1
        start "$(cluster_of "$system")" || exit 1
        warm_up "$system" || { say "the warm-up of $system failed"; exit 1; }
        for load in "${loads[@]}"; do
            record "$system" "$load"
        done
        stop_all
    done
done
printf '%s' "$(date +%F), $(nproc) cores, $(stat -f -c %T "$scratch"), $runs × $seconds s, librdkafka $("$scratch/load" version)"
[[ $systems != *quorate* && $systems != *native* ]] || printf ', %s' "$("$quorate" --version)"
[[ $systems != *kafka* ]] || printf ', Kafka %s' "$(kafka_version)"
printf '. Median (minimum–maximum).\n'
jq -L "$bench" -rs -f "$bench/kafka/tables.jq" "$results" || exit 1
say "raw figures: $results"
jq -es 'length > 0 and all(.verified)' "$results" >/dev/null
