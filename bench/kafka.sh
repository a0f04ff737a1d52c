#!/usr/bin/env bash
# Measures the Kafka gateway with librdkafka, beside the native client. See bench/README.md.
set -euo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate} quorate_kafka=1
runs=3 seconds=3 window=8192

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: [QUORATE=BINARY] bench/kafka.sh [--runs N] [--seconds N] [--window N]"; }

# native WORK BYTES: prints the rate.
native() {
    "$quorate" bench "$1" --size "$2" --producers 1 --window "$window" --seconds "$seconds" -o json \
        --endpoint "$(quorate_endpoints)" | jq -e 'select(.verified) | .msgs_per_second'
}

# kafka TOPIC BYTES SECONDS WINDOW IDEMPOTENT
kafka() { "$scratch/load" "$(printf '127.0.0.1:%s,' $((quorate_port + 4)) $((quorate_port + 14)) $((quorate_port + 24)))" "$@"; }

read_numbers "runs seconds window" "$@"
[[ -z $(quorate_needs) ]] || { say "missing: $(quorate_needs)"; exit 1; }
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-kafka.XXXXXX")
trap 'set +e; stop quorate; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
"${CC:-cc}" -std=gnu11 -O2 -Wall -Wextra -Werror -o "$scratch/load" "$bench/kafka/load.c" -lrdkafka ||
    { say "the load generator needs a C compiler and librdkafka-dev"; exit 1; }

for run in $(seq "$runs"); do
    say "run $run of $runs"
    start quorate
    for bytes in 1024 100; do
        publish=$(native publish "$bytes")
        receive=$(native receive "$bytes")
        idempotent=$(kafka "idempotent-$bytes" "$bytes" "$seconds" "$window" true | jq -e .produce)
        kafka "rate-$bytes" "$bytes" "$seconds" "$window" false |
            jq -c ". + {bytes: $bytes, idempotent: $idempotent, publish: $publish, receive: $receive}"
    done >>"$scratch/rates"
    leader=$(<"$scratch/quorate/n$(node_of_role leader).pid")
    (sleep 3 && kill -KILL "$leader") &
    kafka pause 100 6 16 true >>"$scratch/pauses"
    wait
    stop quorate || true
done

jq -rs 'def median(f): map(f) | sort | .[length / 2 | floor];
    def ratio(f): median(f) * 100 | round / 100;
    "librdkafka \(.[0].librdkafka); medians, in messages per second.\n",
    "| Bytes | Native publish | Produce (ratio) | Idempotent (ratio) | Native receive | Fetch (ratio) |",
    "|---|---|---|---|---|---|",
    (group_by(-.bytes)[] | "| \(.[0].bytes) | \(median(.publish)) | \(median(.produce)) (\(ratio(.produce / .publish)))"
        + " | \(median(.idempotent)) (\(ratio(.idempotent / .publish)))"
        + " | \(median(.receive)) | \(median(.fetch)) (\(ratio(.fetch / .receive))) |")' "$scratch/rates"
jq -rs '"\nPause of a producer when the leader is killed, for each run: \(map(.pause_ms) | sort | join(", ")) ms."' "$scratch/pauses"
