#!/usr/bin/env bash
# Measures MQTT on Quorate and on RabbitMQ with a quorum queue, with the same client. See bench/README.md.
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate} quorate_amqp=1 with_mqtt=1
python=${PYTHON:-$bench/../target/python/venv/bin/python}
runs=3 seconds=5 sessions=10000

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: [QUORATE=BINARY] [SYSTEMS='quorate rabbitmq'] bench/mqtt.sh [--runs N] [--seconds N] [--sessions N]"; }

# load SYSTEM ROW: RabbitMQ makes the node that declares a queue its leader.
load() {
    local leader=1
    [[ $1 != quorate ]] || leader=$(node_of_role leader)
    PYTHONPATH=$bench/../tests "$python" "$bench/clients/mqtt.py" "$2" --system "$1" --pids "$(pids "$1")" \
        --mqtt "$("$1_mqtt_port" "$leader")" --amqp "$("$1_amqp_port" "$leader")" \
        --seconds "$seconds" --sessions "$sessions"
}

read_numbers "runs seconds sessions" "$@"
[[ -n ${PYTHON:-} ]] || "$bench/../client/python/check.sh" venv || exit 1
ulimit -Sn "$(ulimit -Hn)"
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-mqtt.XXXXXX") || exit 1
trap 'stop quorate; stop rabbitmq; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$bench/results"
results=$bench/results/mqtt-$(date +%Y%m%d-%H%M%S).jsonl

for run in $(seq "$runs"); do
    say "run $run of $runs"
    for system in ${SYSTEMS:-quorate rabbitmq}; do
        start "$system" && load "$system" publish >>"$results" || exit 1
        stop "$system"
        sync
    done
    start quorate && load quorate idle >>"$scratch/idle" || exit 1
    stop quorate
done
jq -L "$bench" -rs -f "$bench/amqp/table.jq" "$results"
echo
jq -L "$bench" -rs 'include "figures";
    (["Idle sessions", "% of a core on the leader", "MiB on the leader"] | row, (map("---") | row)),
    ([(.[0].sessions | thousands), (map(.percent), map(.mib) | cell)] | row)' "$scratch/idle"
