#!/usr/bin/env bash
# Compares durable workflows with DBOS on replicated PostgreSQL. README.md has the method.
set -uo pipefail

usage() {
    cat <<END
usage: bench/clients/workflows.sh [--runs 3] [--seconds 10]

QUORATE_BIN names the server (target/release/quorate), and QUORATE_NATIVE_DIR the folder of the native
modules (target/binding). Works below \${TMPDIR:-/var/tmp}, which should be on a real disk.
END
}

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
bench=$root/bench quorate=${QUORATE_BIN:-$root/target/release/quorate}
export QUORATE_NATIVE_DIR=${QUORATE_NATIVE_DIR:-$root/target/binding}
runs=3 seconds=10
readonly dbos_version=3.9.0 venv=$root/target/bench-workflows

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"
# shellcheck source=bench/postgres.sh
source "$bench/postgres.sh"

# measure SYSTEM ADDRESS MODE SIZE: adds a line to the results.
measure() {
    PYTHONPATH=$root/client/python/src timeout --foreground $((2 * seconds + 1200)) \
        "$venv/bin/python" "$bench/clients/workflows.py" "$@" --seconds "$seconds" |
        jq -ce --arg system "$1" --arg mode "$3" --argjson size "$4" '$ARGS.named + .' |
        tee -a "$scratch/results" >&2 || exit 1
}

tables() {
    jq -rs '
        def median: (.[(length - 1) / 2 | floor] + .[length / 2 | floor]) / 2;
        def rates($system): map(select(.system == $system).rate) | sort;
        def cell: "\(median | round) (\(min)–\(max))";
        def row: "| \(join(" | ")) |";
        def sizes($mode): map(select(.mode == $mode)) | group_by(.size)[];
        def figures: (rates("quorate") | cell), (map(.rss_mib) | sort | median);
        "| Runs at once | Quorate | DBOS | Ratio |", "|--:|--:|--:|--:|",
        (sizes("runs")
            | rates("quorate") as $ours | rates("dbos") as $theirs
            | [.[0].size, ($ours, $theirs | cell), (($ours | median) / ($theirs | median) * 10 | floor / 10)]
            | row),
        "", "| Quorate | Steps per second | Worker, MiB |", "|---|--:|--:|",
        (sizes("steps") | ["One run of \(.[0].size) steps", figures] | row),
        (sizes("waiting") | ["32 runs beside \(.[0].size) that wait", figures] | row)
    ' "$scratch/results"
}

read_numbers "runs seconds" "$@"
missing=$(quorate_needs; postgres_needs; command -v jq >/dev/null || echo jq)
[[ -z $missing ]] || { say "missing: $missing"; exit 1; }
"$root/client/python/check.sh" prepare >&2 || exit 1
python3 -m venv "$venv" && "$venv/bin/pip" install --quiet "dbos==$dbos_version" msgspec >&2 || exit 1

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-workflows.XXXXXX") || exit 1
trap 'stop quorate; stop postgres; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

for ((run = 1; run <= runs; run++)); do
    start postgres || exit 1
    for size in 1 32; do
        measure dbos "postgresql://bench@127.0.0.1:$postgres_port/postgres" runs "$size"
    done
    stop postgres
    start quorate || exit 1
    for size in 1 32; do measure quorate "$(quorate_endpoints)" runs "$size"; done
    for size in 1000 10000; do measure quorate "$(quorate_endpoints)" steps "$size"; done
    for size in 10000 100000; do measure quorate "$(quorate_endpoints)" waiting "$size"; done
    stop quorate
done

echo "$("$quorate" --version | head -n 1), DBOS $dbos_version, PostgreSQL $(postgres_version)," \
    "$(python3 --version), $(nproc) cores."
printf 'Steps per second: the median and range of %s runs of %s s.\n\n' "$runs" "$seconds"
tables
