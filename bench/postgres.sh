# PostgreSQL for workflow.sh: a cluster with the interface of servers.sh, and its load.
# shellcheck shell=bash disable=SC2154

readonly postgres_port=27700
readonly postgres_primary="host=127.0.0.1 port=$postgres_port user=bench dbname=postgres sslmode=disable gssencmode=disable"

postgres_needs() { command -v initdb >/dev/null || echo "initdb in PATH"; }

postgres_version() { postgres --version | cut -d ' ' -f 3; }

postgres_nodes() { echo "127.0.0.1:$postgres_port,127.0.0.1:$((postgres_port + 1)),127.0.0.1:$((postgres_port + 2))"; }

postgres_query() { psql --no-psqlrc --quiet --no-align --tuples-only --set ON_ERROR_STOP=1 "$postgres_primary" "$@"; }

# Whether both standbys are synchronous and have replayed everything.
postgres_serves() {
    [[ $(postgres_query -c "SELECT count(*) FROM pg_stat_replication
        WHERE sync_state = 'quorum' AND replay_lsn >= pg_current_wal_flush_lsn()") == 2 ]]
}

postgres_start() (
    local i user=()
    cd "$scratch/postgres" || exit
    if ((EUID == 0)); then
        user=(setpriv --reuid nobody --regid "$(id -g nobody)" --clear-groups)
        chmod o+x "$scratch" && chown nobody . || exit
    fi
    "${user[@]}" initdb --encoding UTF8 --username bench --auth trust --no-locale --no-sync n1 >n1.out 2>&1 || exit
    cat >>n1/postgresql.conf <<END
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
synchronous_standby_names = 'ANY 1 (n2, n3)'
max_connections = 320
shared_buffers = 512MB
wal_buffers = 64MB
# No checkpoint during a measurement, and WAL files are reused.
checkpoint_timeout = 1h
max_wal_size = 8GB
min_wal_size = 2GB
wal_keep_size = 1GB
# Deleted jobs slow down every claim until they are vacuumed.
autovacuum_naptime = 1s
autovacuum_vacuum_cost_delay = 0
# Plan once, with index scans.
plan_cache_mode = force_generic_plan
enable_bitmapscan = off
enable_seqscan = off
jit = off
END
    for i in 2 3; do
        cp -a n1 "n$i" && "${user[@]}" touch "n$i/standby.signal" || exit
        echo "primary_conninfo = '$postgres_primary application_name=n$i'" >>"n$i/postgresql.conf"
    done
    for i in 1 2 3; do
        spawn postgres "$i" "${user[@]}" postgres -D "n$i" -p $((postgres_port + i - 1))
        wait_for 30 postgres_query -c SELECT || exit
    done
    wait_for 60 postgres_serves
)

# postgres_load ROW CLIENTS: prints a report in the format of `quorate bench`.
postgres_load() {
    local clients=$2 batch=1 log=$scratch/postgres/commits body steps verified
    [[ $1 != transact-batched ]] || batch=32
    body=$(base64 --wrap 0 /dev/urandom 2>/dev/null | head -c 1024)
    postgres_query <<END || return
SET client_min_messages = error;
DROP TABLE IF EXISTS job, follow_up, kv;
CREATE TABLE job (id bigserial PRIMARY KEY, body text) WITH (vacuum_truncate = false);
CREATE TABLE follow_up (id bigserial PRIMARY KEY, body text) WITH (autovacuum_enabled = false);
CREATE TABLE kv (key int PRIMARY KEY, version bigint DEFAULT 0, value text) WITH (fillfactor = 50);
INSERT INTO kv (key) SELECT generate_series(0, $keys - 1);
INSERT INTO job (body) SELECT '$body' FROM generate_series(1, $((2 * clients * batch + 512)));
CHECKPOINT;
END
    wait_for 60 postgres_serves || return
    rm -f "$log".*
    # Runs a second past the measurement, so that no backend exits while its CPU time is read.
    sample postgres pgbench --no-vacuum --protocol prepared --file "$bench/step.sql" --client "$clients" \
        --time $((seconds + 2)) --log --log-prefix "$log" -D "body=$body" -D "batch=$batch" -D turn=0 \
        -D "groups=$((keys / clients / batch))" "$postgres_primary" >/dev/null || return
    steps=$(($(cat "$log".* | wc -l) * batch))
    verified=$(postgres_query -c "SELECT to_json(count(*) = $steps AND (SELECT sum(version) FROM kv) = $steps) FROM follow_up")
    # Field 3 of the log is the latency; fields 5 and 6 are the time of completion.
    awk -v from="$from" -v to="$to" '{ at = $5 * 1e6 + $6 } at >= from && at < to { print $3 }' "$log".* |
        jq -L "$bench" -s "include \"figures\"; {verified: $verified, commit_us: {p50: median},
            msgs_per_second: (length * $batch * 1e6 / $((to - from))), cores: $cores}"
}
