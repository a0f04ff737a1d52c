#!/usr/bin/env bash
# Compares the Python and TypeScript clients with pika and amqplib on RabbitMQ. README.md has the method.
set -uo pipefail

usage() {
    cat <<END
usage: bench/clients/run.sh [--runs 3] [--seconds 10]

QUORATE_BIN names the server (target/release/quorate), and QUORATE_NATIVE_DIR the folder of the native
modules (target/binding). Works below \${TMPDIR:-/var/tmp}, which should be on a real disk.
END
}

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
bench=$root/bench quorate=${QUORATE_BIN:-$root/target/release/quorate}
export QUORATE_NATIVE_DIR=${QUORATE_NATIVE_DIR:-$root/target/binding}
runs=3 seconds=10

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

# measure BROKER MODE: adds a line for each language to the results.
measure() {
    local address language program
    address=$(quorate_endpoints)
    [[ $1 == quorate ]] || address=amqp://127.0.0.1:$rabbitmq_port
    for language in Python TypeScript; do
        program=(node "$bench/clients/node.mjs")
        [[ $language == TypeScript ]] ||
            program=("$root/target/python/venv/bin/python" "$bench/clients/python.py")
        timeout --foreground $((2 * seconds + 600)) \
            "${program[@]}" "$1" "$address" "$2" --seconds "$seconds" |
            jq -ce --arg language "$language" --arg broker "$1" --arg mode "$2" '$ARGS.named + .' |
            tee -a "$scratch/results" >&2 || exit 1
    done
}

tables() {
    jq -rs '
        def median: (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2;
        def rates($broker): map(select(.broker == $broker).rate) | sort;
        def cell: "\(median | round) (\(min)–\(max))";
        def row: "| \(join(" | ")) |";
        "| Client | Work | Quorate | RabbitMQ (pika, amqplib) | Ratio |", "|---|---|--:|--:|--:|",
        (map(select(.mode != "memory")) | group_by([.language, .mode != "publish"])[]
            | rates("quorate") as $ours | rates("rabbitmq") as $theirs
            | [.[0].language, .[0].mode, ($ours, $theirs | cell),
                (($ours | median) / ($theirs | median) * 10 | floor / 10)] | row),
        "", "| Client | MiB after 100,000 messages | after 1,000,000 |", "|---|--:|--:|",
        (map(select(.mode == "memory")) | group_by(.language)[]
            | [.[0].language, (map(.rss_mib_100k), map(.rss_mib_1m) | sort | median)] | row)
    ' "$scratch/results"
}

read_numbers "runs seconds" "$@"
missing=$(quorate_needs; rabbitmq_needs; command -v jq >/dev/null || echo jq)
[[ -z $missing ]] || { say "missing: $missing"; exit 1; }
for client in python typescript; do
    "$root/client/$client/check.sh" prepare >&2 || exit 1
done

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-clients.XXXXXX") || exit 1
trap 'stop quorate; stop rabbitmq; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

for ((run = 1; run <= runs; run++)); do
    for broker in quorate rabbitmq; do
        start "$broker" || exit 1
        measure "$broker" publish
        measure "$broker" pipeline
        [[ $broker != quorate ]] || measure quorate memory
        stop "$broker"
    done
done

echo "$("$quorate" --version | head -n 1), RabbitMQ $(rabbitmq_version), $(python3 --version)," \
    "Node.js $(node --version), $(nproc) cores."
printf 'Messages of 1 KiB per second: the median and range of %s runs of %s s.\n\n' "$runs" "$seconds"
tables
