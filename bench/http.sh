#!/usr/bin/env bash
# Measures the HTTP API with wrk, beside gRPC on the same cluster. bench/README.md says what the figures mean.
set -euo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
quorate=${QUORATE:-$bench/../target/release/quorate}
runs=3 seconds=5 queues=10000

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"

usage() { echo "usage: bench/http.sh [--runs 3] [--seconds 5] [--queues 10000]"; }

read_numbers "runs seconds queues" "$@"
for tool in curl jq setsid wrk; do
    command -v "$tool" >/dev/null || { say "$tool is missing"; exit 1; }
done
scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-http.XXXXXX")
trap 'stop quorate; rm -rf "$scratch"' EXIT
start quorate
QUORATE_ENDPOINT=$(quorate_endpoints)
export QUORATE_ENDPOINT

# The API of a node with this role. Its HTTP port is two above its client port.
api() {
    local port
    port=$(curl -sf "http://127.0.0.1:$((quorate_port + 2))/v1/cluster" |
        jq -r --arg role "$1" 'first(.members[] | select(.report.role == $role)).client_addr | split(":")[1]')
    echo "http://127.0.0.1:$((port + 2))/v1"
}

# publish ROLE CONNECTIONS BATCH: messages per second. A batch of 0 means raw single messages.
publish() {
    local url report
    url=$(api "$1")/queues/bench
    # Every request has the same body, which compression would shrink to almost nothing.
    curl -sf -X PUT "$url" --json '{"compression":"none"}' >/dev/null
    cat >"$scratch/request.lua" <<LUA
wrk.method, wrk.body = "POST", string.rep("x", 1024)
if $3 > 0 then
    wrk.headers["Content-Type"] = "application/vnd.quorate.batch+json"
    wrk.body = '{"messages":[' .. string.rep('{"body":"' .. wrk.body .. '"},', $3):sub(1, -2) .. ']}'
end
LUA
    report=$(wrk --threads 1 --connections "$2" --duration "${seconds}s" --script "$scratch/request.lua" "$url/messages")
    if grep -E 'Non-2xx|Socket errors' <<<"$report" >&2; then return 1; fi
    awk -v batch="$3" '/^Requests\/sec/ { printf "%d\n", $2 * (batch ? batch : 1) }' <<<"$report"
    curl -sf -X DELETE "$url"
}

grpc() {
    "$quorate" bench publish --producers 16 --window 256 --size 1024 --seconds "$seconds" -o json | jq -s last.msgs_per_second
}

median() { jq -s 'sort | .[length / 2 | floor]' "$scratch/$1"; }

for ((run = 0; run < runs; run++)); do
    publish leader 64 0 >>"$scratch/single"
    publish follower 64 0 >>"$scratch/forwarded"
    publish leader 16 256 >>"$scratch/batches"
    grpc >>"$scratch/grpc"
done
leader=$(api leader)
curl -sf --parallel --parallel-max 64 -X PUT "$leader/queues/idle-[1-$queues]" >/dev/null 2>&1
for ((run = 0; run < 2 * runs + 1; run++)); do
    curl -sf -o /dev/null -w '%{time_total}\n' "$leader/queues?limit=10000&sort=length" | jq '. * 1000 | round' >>"$scratch/list"
done

cat <<TABLE
| Workload | Median |
|---|---|
| Single 1 KiB publishes, 64 connections to the leader | $(median single)/s |
| The same through a follower | $(median forwarded)/s |
| Batches of 256, 16 connections | $(median batches)/s |
| gRPC, 16 producers with 256 in flight | $(median grpc)/s |
| List of $queues queues, sorted by length | $(median list) ms |
TABLE
