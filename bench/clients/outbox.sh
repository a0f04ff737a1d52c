#!/usr/bin/env bash
# Measures the outbox between replicated PostgreSQL and three nodes. README.md has the method.
set -uo pipefail

usage() {
    cat <<END
usage: bench/clients/outbox.sh [--seconds 10]

QUORATE_BIN names the server (target/release/quorate), and QUORATE_NATIVE_DIR the folder of the native
modules (target/binding). Works below \${TMPDIR:-/var/tmp}, which should be on a real disk.
END
}

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
bench=$root/bench quorate=${QUORATE_BIN:-$root/target/release/quorate}
export QUORATE_NATIVE_DIR=${QUORATE_NATIVE_DIR:-$root/target/binding}
seconds=10

# shellcheck source=bench/servers.sh
source "$bench/servers.sh"
# shellcheck source=bench/postgres.sh
source "$bench/postgres.sh"

read_numbers seconds "$@"
missing=$(quorate_needs; postgres_needs)
[[ -z $missing ]] || { say "missing: $missing"; exit 1; }

scratch=$(mktemp -d "${TMPDIR:-/var/tmp}/quorate-outbox.XXXXXX") || exit 1
trap 'stop quorate; stop postgres; rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM

start postgres && start quorate || exit 1
# The planner keeps its defaults, unlike in the other benchmarks.
for setting in enable_seqscan enable_bitmapscan jit; do
    postgres_query -c "ALTER DATABASE postgres SET $setting = on" || exit 1
done
postgres_query -c "ALTER DATABASE postgres SET plan_cache_mode = auto" || exit 1
"$quorate" outbox init --postgres "$postgres_primary" >&2 || exit 1
QUORATE_BIN=$quorate QUORATE_ENDPOINT=$(quorate_endpoints) \
    "$root/tests/relays/check.sh" run python "$bench/clients/outbox.py" "$postgres_primary" --seconds "$seconds"
