#!/usr/bin/env bash
# run.sh COMMAND...: runs the command on the host of a new Kubernetes cluster, then removes the cluster.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
work=$(cd "$here/../../../target/kubernetes" && pwd)
state=$(mktemp -d "$work/cluster.XXXXXX")
cgroups=()

# All processes, mounts and networks end with process 1 of the namespaces. Cgroups and files do not.
remove() {
    trap '' INT TERM HUP
    set +e
    for job in $(jobs -pr); do kill -KILL "$job"; done
    wait 2>/dev/null
    for cgroup in "${cgroups[@]}"; do
        for _ in {1..120}; do
            find "$cgroup" -depth -type d -delete 2>/dev/null && continue 2
            sleep 0.5
        done
        echo "cannot remove $cgroup" >&2
    done
    rm -rf "$state"
}
trap remove EXIT
trap 'exit 130' INT TERM HUP

# Below the caller's cgroups, so that their limits still apply.
while IFS=: read -r _ controller path; do
    hierarchy=${controller#name=}
    parent=/sys/fs/cgroup/${hierarchy:-unified}${path%/}
    [[ -d $parent ]] || continue
    cgroup=$parent/quorate-${state##*/}
    mkdir "$cgroup"
    cgroups+=("$cgroup")
    if [[ $controller == cpuset ]]; then
        for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$cgroup/$file"; done
    fi
    # By default the whole cluster would get as much CPU as one thread outside it.
    if [[ -e $cgroup/cpu.shares ]]; then echo 4096 >"$cgroup/cpu.shares"; fi
done </proc/self/cgroup

(
    for cgroup in "${cgroups[@]}"; do echo $BASHPID >"$cgroup/cgroup.procs"; done
    exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin setpriv --pdeathsig KILL \
        unshare --net --mount --pid --cgroup --uts --ipc --fork --kill-child --mount-proc \
        "$here/init.sh" "$work" "$state" "$@"
) &
wait $!
