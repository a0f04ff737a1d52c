#!/usr/bin/env bash
# Measures transactions, order by key and single messages, beside PostgreSQL and RabbitMQ. See bench/README.md.
# Functions named SYSTEM_load are called by a computed name.
# shellcheck disable=SC2317
set -uo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cli=${QUORATE:-$bench/../target/release/quorate}
all_rows='pipeline pipeline-keyed transact transact-batched transact-keyed transact-2000 single due'
runs=3 seconds=5 keys=10000 rows=${ROWS:-$all_rows}

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"
# shellcheck source=bench/postgres.sh
source "$bench/postgres.sh"

usage() {
    cat <<END
usage: [VARIABLE=VALUE…] bench/workflow.sh [--runs 3] [--seconds 5]

QUORATE   server and load generator [target/release/quorate]
BASELINE  a second server binary to compare with
PEERS     other systems, or empty [postgres rabbitmq]
ROWS      [$all_rows]
RIVALS    an existing build of bench/rivals
DEPTHS    transactions in flight per Quorate worker [32 128]
CLIENTS   numbers of workers for the peers' steps
END
}

# settings SYSTEM ROW: the levels of concurrency to try; 0 if the row has only one, nothing if the system lacks the row.
settings() {
    case $1/$2 in
    postgres/transact) echo "${CLIENTS:-16 32 64}" ;;
    postgres/transact-batched) echo "${CLIENTS:-8 16}" ;;
    rabbitmq/transact) echo "${CLIENTS:-128 256}" ;;
    rabbitmq/transact-batched) echo "${CLIENTS:-32 64}" ;;
    rabbitmq/pipeline | rabbitmq/single) echo 0 ;;
    postgres/* | rabbitmq/* | */transact-batched) ;;
    */transact | */transact-keyed) echo "${DEPTHS:-32 128}" ;;
    *) echo 0 ;;
    esac
}

# ticks BROKER: CPU time of its servers and their children, running or ended.
ticks() {
    local servers pid files=()
    servers=$(pids "$1")
    for pid in ${servers//,/ } $(pgrep --parent "$servers"); do
        files+=("/proc/$pid/stat")
    done
    cat "${files[@]}" 2>/dev/null | awk '{ all += $14 + $15 + $16 + $17 } END { print all }'
}

# during BROKER COMMAND...: sets $from and $to, in µs, and $cores, the servers' mean CPU use while the command ran.
during() {
    local before after
    before=$(ticks "$1") from=${EPOCHREALTIME/[.,]/}
    "${@:2}" || return
    after=$(ticks "$1") to=${EPOCHREALTIME/[.,]/}
    cores=$(jq -n "$((after - before)) / $(getconf CLK_TCK) * 1e6 / $((to - from))")
}

# sample BROKER COMMAND...: runs a load, and applies `during` to the time after its warm-up.
sample() {
    timeout --foreground "$limit" "${@:2}" &
    local load=$!
    echo "$load" >"$scratch/$1/load.pid"
    sleep 1
    during "$1" sleep "$seconds"
    wait "$load"
    local status=$?
    rm "$scratch/$1/load.pid"
    return "$status"
}

ask() { "$cli" "$@" --endpoint "$(quorate_endpoints)" -o json; }

# until_ready COUNT: polls the queue of `due`.
until_ready() {
    local stat deadline=$((SECONDS + limit))
    while ((SECONDS < deadline)) && stat=$(ask stat due); do
        [[ $stat != *\"ready\":$1[,\}]* ]] || return 0
        sleep 0.05
    done
    return 1
}

due() {
    local count=$((20000 * seconds)) at=$((EPOCHSECONDS + 3 + seconds)) left
    ask queue create due --order key >/dev/null || return
    seq -f '{"key":"%.0f"}' "$count" |
        ask publish due --file - --key-field /key --at "$(date -u -d "@$at" +%FT%TZ)" >/dev/null || return
    left=$((at * 1000000 - ${EPOCHREALTIME/[.,]/}))
    ((left > 0)) || { say "the messages became due before all were published"; return 1; }
    sleep "${left}e-6"
    during quorate until_ready "$count" || return
    jq -n "{verified: true, msgs_per_second: ($count * 1e6 / $((to - at * 1000000))), cores: $cores}"
}

# quorate_load ROW DEPTH
quorate_load() {
    local work
    case $1 in
    due) due; return ;;
    pipeline*) work=(pipeline) ;;
    single) work=(pipeline --producers 64 --consumers 64 --window 1) ;;
    transact-2000) work=(transact --kv-keys "$keys" --rate 2000) ;;
    transact*) work=(transact --kv-keys "$keys" --depth "$2") ;;
    esac
    [[ $1 != *-keyed ]] || work+=(--keys "$keys")
    sample quorate "$cli" bench "${work[@]}" --seconds "$seconds" --warmup 1s --endpoint "$(quorate_endpoints)" \
        -o json >"$scratch/report" && jq ".cores = $cores" "$scratch/report"
}

# rabbitmq_load ROW WORKERS
rabbitmq_load() {
    local work
    case $1 in
    pipeline) work=(pipeline --producers 8) ;;
    single) work=(pipeline --producers 64 --consumers 64 --window 1) ;;
    transact) work=(transact --producers 8 --consumers "$2") ;;
    transact-batched) work=(transact --producers 8 --consumers "$2" --batch 32) ;;
    esac
    # Each connection takes several file descriptors.
    ulimit -Sn hard
    "$generator" "${work[@]}" --broker rabbitmq --nodes "$(rabbitmq_nodes)" --pids "$(pids rabbitmq)" \
        --warmup 3 --seconds "$seconds" --limit "$limit" | jq '.cores = .cpu.server_seconds / .seconds'
}

# record SYSTEM ROW SETTING: appends one line to the results, even if the load fails.
record() {
    local report
    report=$("${1/baseline/quorate}_load" "$2" "$3")
    jq -c --arg system "$1" --arg row "$2" ". + {\$system, \$row, setting: $3, run: $run,
        verified: (.verified and .msgs_per_second > 0)}" <<<"${report:-null}" | tee -a "$results" |
        jq -r '"  \(.system) \(.row) \(.setting): " + if .verified then "\(.msgs_per_second | round)/s" else "FAILED" end' >&2
}

# The builds alternate, each time on a new cluster.
measure_builds() {
    local row setting turn build quorate names=(quorate baseline)
    for row in $rows; do
        for setting in $(settings quorate "$row"); do
            for turn in "${!builds[@]}"; do
                build=$(((turn + run) % ${#builds[@]}))
                quorate=${builds[build]}
                start quorate || exit 1
                record "${names[build]}" "$row" "$setting"
                stop quorate
                sync
            done
        done
    done
}

measure_peer() {
    local row setting
    for row in $rows; do
        for setting in $(settings "$1" "$row"); do
            [[ -d $scratch/$1 ]] || start "$1" || exit 1
            record "$1" "$row" "$setting"
        done
    done
    stop "$1"
    sync
}

read_numbers "runs seconds" "$@"
limit=$((120 + 20 * seconds)) builds=("$cli" ${BASELINE:+"$BASELINE"}) peers=()
[[ ${DEPTHS:-}${CLIENTS:-} != *[^0-9\ ]* ]] || { usage >&2; exit 2; }
for row in $rows; do
    [[ " $all_rows " == *" $row "* ]] || { usage >&2; exit 2; }
done
for program in jq pgrep "${builds[@]}"; do
    command -v "$program" >/dev/null || { say "$program is missing"; exit 1; }
done
for peer in ${PEERS-postgres rabbitmq}; do
    [[ $peer == postgres || $peer == rabbitmq ]] || { usage >&2; exit 2; }
    missing=$("${peer}_needs")
    [[ -z $missing ]] || { say "skipping $peer, which needs $missing: see bench/README.md"; continue; }
    [[ $peer != rabbitmq ]] || find_generator || exit 1
    peers+=("$peer")
done
scratch=$(mktemp -d "$(realpath "${TMPDIR:-/var/tmp}")/quorate-workflow.XXXXXX") || exit 1
trap 'stop quorate; stop postgres; stop rabbitmq; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP
mkdir -p "$bench/results"
results=$bench/results/workflow-$(date +%Y%m%d-%H%M%S).jsonl
touch "$results"

for run in $(seq "$runs"); do
    say "run $run of $runs"
    measure_builds
    for peer in "${peers[@]}"; do
        measure_peer "$peer"
    done
done
printf '%s' "$(date +%F), $(nproc) cores, $(stat -f -c %T "$scratch"), $runs × $seconds s: $("$cli" --version)"
for peer in "${peers[@]}"; do
    printf ', %s' "$peer $("${peer}_version")"
done
printf '. Median (minimum–maximum).\n\n'
jq -L "$bench" -rs --arg rows "$all_rows" -f "$bench/workflow.jq" "$results"
say "raw figures: $results"
jq -es 'length > 0 and all(.verified)' "$results" >/dev/null
