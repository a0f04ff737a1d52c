#!/usr/bin/env bash
# Measures everything in docs/performance.md on one build, rewrites its tables and draws its charts.
set -euo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=${bench%/*} runs=3 seconds=10
page=$root/docs/performance.md
sections=(
    kafka workflow compare latency rate queue transact storage compression schemas
    amqp mqtt clients workflows outbox http alone idle
)

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"
# shellcheck source=bench/postgres.sh
source "$bench/postgres.sh"
# shellcheck source=bench/kafka/cluster.sh
source "$bench/kafka/cluster.sh"

usage() {
    cat <<END
usage: [VARIABLE=VALUE…] bench/all.sh [--runs 3] [--seconds 10]

Needs root, KAFKA_HOME and the programs listed in bench/README.md. It builds what these variables do not name:

QUORATE             the server, built with --release
QUORATE_NATIVE_DIR  the folder of the clients' native modules, built with --profile binding
RIVALS              the load generator in bench/rivals
END
}

check_requirements() {
    local program missing
    missing=$(
        ((EUID == 0)) || echo root
        rabbitmq_needs && nats_needs && postgres_needs && kafka_needs
        for program in cc curl gnuplot ip jq node pgrep python3 wrk; do
            command -v $program >/dev/null || echo $program
        done
    )
    [[ -z $missing ]] || { say "missing: ${missing//$'\n'/, }. See bench/README.md" && exit 1; }
}

build() {
    [[ -n ${QUORATE:-} ]] || cargo build --release --locked
    [[ -n ${QUORATE_NATIVE_DIR:-} ]] || cargo build --profile binding --locked -p quorate-python -p quorate-typescript
    find_generator
    QUORATE=$(realpath -e "${QUORATE:-target/release/quorate}")
    export QUORATE QUORATE_BIN=$QUORATE RIVALS=$generator
}

# repeat COMMAND...: for a command that prints the table of one run, prints the medians of all runs.
repeat() {
    local table tables=()
    for _ in $(seq "$runs"); do
        table=$("$@" | grep '^|' | jq -Rnc '[inputs]') || return
        tables+=("$table")
    done
    jq -rs -f "$bench/medians.jq" <<<"${tables[*]}"
}

measure() {
    local timing=(--runs "$runs" --seconds "$seconds")
    case $1 in
    compare) CROSS_CHECK=0 "$bench/compare.sh" "${timing[@]}" ;;
    latency | amqp | mqtt | http) "$bench/$1.sh" "${timing[@]}" ;;
    # Three JVMs on few cores are slow to compile their code.
    kafka) "$bench/kafka.sh" "${timing[@]}" --warmup 20 ;;
    workflow) DEPTHS=128 "$bench/workflow.sh" "${timing[@]}" ;;
    rate | queue | transact) "$bench/scale.sh" --only "$1" --mbit 2 "${timing[@]}" ;;
    storage) repeat "$bench/scale.sh" --only storage ;;
    compression) "$bench/scale.sh" --only compression --mbit 100 "${timing[@]}" ;;
    schemas) ROWS='publish-json validate-json' "$bench/pair.sh" "$QUORATE" "${timing[@]}" ;;
    clients) "$bench/clients/run.sh" "${timing[@]}" ;;
    workflows) "$bench/clients/workflows.sh" "${timing[@]}" ;;
    outbox) repeat "$bench/clients/outbox.sh" --seconds "$seconds" ;;
    alone) ROWS='backlog restarts' repeat "$bench/alone.sh" --runs 1 ;;
    idle) repeat "$root/tests/overload/check.sh" idle --seconds "$seconds" ;;
    esac
}

setup() {
    cat <<END
| Setup | |
|---|---|
| Machine | $(nproc) cores of $(sed -n 's/^model name\s*: //p' /proc/cpuinfo | head -n 1), Linux $(uname -r | cut -d . -f 1,2) |
| Brokers | RabbitMQ $(rabbitmq_version), Kafka $(kafka_version), PostgreSQL $(postgres_version), NATS $(nats-server --version | sed 's/.*v//') |
| Clients | $(python3 --version), Node.js $(node --version | tr -d v) |
| Runs | $runs for each figure, of $seconds s unless the amount of work is fixed |
END
}

# Replaces what follows each `<!-- bench: NAME -->` with that section's output, from its first table on.
rewrite_page() {
    awk -v results="$results" '
        /^<!-- end -->$/ { is_old = 0 }
        !is_old { print }
        /^<!-- bench: [a-z]+ -->$/ {
            is_old = 1; has_begun = 0; gap = "\n"
            while ((getline line <(results "/" $3 ".md")) > 0) {
                has_begun = has_begun || line ~ /^\|/
                if (line == "") gap = "\n"
                else if (has_begun) { print gap line; gap = "" }
            }
            print ""
        }' "$page" >"$results/page"
    cp "$results/page" "$page"
}

read_numbers "runs seconds" "$@"
cd "$root"
check_requirements
build
# Sections that this binary has completed are not repeated, so an interrupted run can be resumed.
results=$bench/results/all-$(sha256sum <"$QUORATE" | cut -c -12)-${runs}x$seconds
mkdir -p "$results"
failed=()
for section in "${sections[@]}"; do
    [[ ! -f $results/$section.md ]] || continue
    say "== $section"
    if measure "$section" | tee "$results/$section.part"; then
        mv "$results/$section.part" "$results/$section.md"
    else
        failed+=("$section")
    fi
done
((${#failed[@]} == 0)) || { say "failed: ${failed[*]}. The page is unchanged; run again to repeat those" && exit 1; }
setup >"$results/setup.md"
(cd "$results" && gnuplot "$bench/charts.gnuplot")
cp "$results"/*.svg docs/images/
rewrite_page
say "rewrote docs/performance.md and its charts from $results"
