#!/usr/bin/env bash
# Measures how throughput and stored bytes change with the number of nodes, on one machine. Each node has its own
# network namespace with a capped link, which is full before the shared cores are. scale.py runs the clusters.
set -euo pipefail

bench=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
runs=3 seconds=20 mbit=4 backlog=384 only='rate queue transact compression storage'
sizes=(3 6 9)
# Node N is at $network.N. The load generators are on the bridge, without a cap.
network=10.79.0

usage() {
    echo "usage: bench/scale.sh [--runs 3] [--seconds 20] [--mbit 4] [--backlog 384] [--nodes 3,6,9]"
    echo "                      [--only rate|queue|transact|compression|storage|growth]"
}

read_arguments() {
    while (($#)); do
        if [[ $1 =~ ^--(runs|seconds|mbit|backlog)$ && ${2:-} =~ ^[1-9][0-9]*$ ]]; then
            declare -g "${1#--}=$2"
        elif [[ $1 == --only && ${2:-} =~ ^(rate|queue|transact|compression|storage|growth)$ ]]; then
            only=$2
        elif [[ $1 == --nodes && ${2:-} =~ ^[3-9](,[3-9])*$ ]]; then
            mapfile -t sizes < <(tr , '\n' <<<"$2" | sort -nu)
        elif [[ $1 == -h || $1 == --help ]]; then
            usage
            exit 0
        else
            usage >&2
            exit 2
        fi
        shift 2
    done
}

create_hosts() {
    ip link set lo up
    ip link add hub up type bridge
    ip address add $network.254/24 dev hub
    for node in $(seq "${sizes[-1]}"); do
        ip netns add "n$node"
        ip link add "to-n$node" up master hub type veth peer name uplink netns "n$node"
        ip -netns "n$node" -batch - <<<"link set lo up
            link set uplink up
            address add $network.$node/24 dev uplink"
    done
}

# caps add|delete: in both directions. The buffer holds what a leader has in flight, so that little is dropped.
caps() {
    local bucket=(root tbf rate "${mbit}mbit" burst 16kb latency 400ms)
    for node in $(seq "${sizes[-1]}"); do
        tc qdisc "$1" dev "to-n$node" "${bucket[@]}"
        tc -netns "n$node" qdisc "$1" dev uplink "${bucket[@]}"
    done
}

measure() {
    python3 -B "$bench/scale.py" "$@" --quorate "$QUORATE" --network $network --scratch /run/scale \
        --released "${QUORATE_RELEASED:-}" --results "$results" --sizes "${sizes[@]}" &
    # As process 1, the shell must be free to run its trap.
    wait $!
}

read_arguments "$@"

# Links, mounts, files and servers all end with process 1 of the new namespaces.
if [[ $$ != 1 || ${SCALE_IS_ISOLATED:-} != yes ]]; then
    QUORATE=$(realpath -e "${QUORATE:-$bench/../target/release/quorate}")
    [[ $EUID == 0 ]] || { echo "network namespaces need root" >&2 && exit 1; }
    export QUORATE SCALE_IS_ISOLATED=yes
    exec unshare --net --mount --pid --fork --kill-child --mount-proc "$BASH" "$bench/scale.sh" "$@"
fi
trap 'exit 130' INT TERM HUP
mount --no-mtab -t tmpfs tmpfs /run
mkdir -p /run/scale "$bench/results"
results=$bench/results/scale-$(date +%Y%m%d-%H%M%S)
create_hosts

status=0
for measurement in $only; do
    if [[ $measurement == storage ]]; then
        measure storage --backlog "$backlog" || status=1
    else
        caps add
        measure "$measurement" --runs "$runs" --seconds "$seconds" --mbit "$mbit" || status=1
        caps delete
    fi
done
exit $status
