#!/usr/bin/env bash
# init.sh WORK STATE COMMAND...: process 1 of the namespaces of run.sh. Starts Kubernetes, then the command.
set -euo pipefail

if [[ $$ != 1 ]]; then
    echo "this script changes mounts and networks: start it with run.sh" >&2
    exit 2
fi
here=$(cd "$(dirname "$0")" && pwd)
work=$1 state=$2
host=10.77.0.1 pods=10.77.0.0/24 services=10.78.0.0/24 # also in the configuration files
libraries=$work/debian/usr/lib/$(uname -m)-linux-gnu
export PATH=$work/conda/env/bin:$work/debian/usr/bin:$work/debian/usr/sbin:$PATH
export LD_LIBRARY_PATH=$libraries XTABLES_LIBDIR=$libraries/xtables HOME=$state/home TMPDIR=/run/tmp
export QUORATE_TEST_KUBECONFIG=/run/cluster/super-admin.conf
export QUORATE_TEST_LOAD_IMAGE="ctr --namespace k8s.io images import"

kube() { kubectl --kubeconfig $QUORATE_TEST_KUBECONFIG "$@" >/dev/null; }
start() { "$@" &>"/var/log/$1.log" & }

retry() {
    local deadline=$((SECONDS + 300))
    until "$@" &>/var/log/retry.log; do
        if ((SECONDS > deadline)); then
            tail /var/log/*.log >&2
            echo "timed out: $*" >&2
            exit 1
        fi
        sleep 1
    done
}

isolate_files() {
    mount -t tmpfs tmpfs /run
    mkdir "$state"/{lib,log,home} $TMPDIR
    mount --bind "$state/lib" /var/lib
    mount --bind "$state/log" /var/log
    cp -r "$here/config" /run/cluster
    ln -s "$work/debian/usr/lib/cni" /run/cluster/plugins
    # Mounted again, each hierarchy shows only this cluster's subtree.
    umount --recursive /sys
    mount -t sysfs -o ro sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ controller _; do
        [[ -n $controller ]] || continue
        mount --mkdir -t cgroup -o "${controller/name=/none,name=}" cgroup \
            "/sys/fs/cgroup/${controller#name=}"
    done </proc/self/cgroup
    # The kubelet insists on machine-wide settings. It gets plain files, and the real ones are read-only.
    for part in kernel vm fs; do mount --bind -o ro /proc/sys/$part /proc/sys/$part; done
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    # Like any client outside Kubernetes, the host cannot resolve the names of pods.
    if [[ -e /etc/resolv.conf ]]; then mount --bind "$(mktemp)" /etc/resolv.conf; fi
    mount --make-rshared /
}

create_network() {
    hostname node1
    ip link set lo up
    ip link add cni0 address 02:00:00:77:00:01 type bridge
    ip address add $host/24 dev cni0
    ip link set cni0 up
    ip route add $services dev cni0
    sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1 # both are per namespace
}

start_control_plane() {
    # Without a version, kubeadm asks the internet.
    echo "kubernetesVersion: $(kubelet --version | grep -o 'v[0-9.]*')" >>kubeadm.yaml
    retry kubeadm init phase certs all --config kubeadm.yaml
    for user in super-admin controller-manager scheduler kubelet; do
        retry kubeadm init phase kubeconfig $user --kubeconfig-dir "$PWD" --config kubeadm.yaml
    done
    start etcd --data-dir /run/etcd
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $host \
        --service-cluster-ip-range $services --authorization-mode Node,RBAC --client-ca-file pki/ca.crt \
        --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key \
        --kubelet-client-certificate pki/apiserver-kubelet-client.crt \
        --kubelet-client-key pki/apiserver-kubelet-client.key --kubelet-preferred-address-types InternalIP \
        --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key \
        --service-account-issuer https://kubernetes.default.svc.cluster.local
    retry kube get --raw /readyz
    start kube-controller-manager --kubeconfig controller-manager.conf --leader-elect=false --secure-port 0 \
        --use-service-account-credentials --service-account-private-key-file pki/sa.key \
        --root-ca-file pki/ca.crt --flex-volume-plugin-dir /var/lib/flex
    start kube-scheduler --kubeconfig scheduler.conf --leader-elect=false --secure-port 0
    kube create clusterrolebinding kubelet-api --clusterrole system:kubelet-api-admin \
        --user kube-apiserver-kubelet-client
}

start_host() {
    start containerd --config containerd.toml
    retry ctr version
    start kubelet --config kubelet.yaml --kubeconfig kubelet.conf --node-ip $host \
        --max-open-files "$(ulimit -Hn)"
    # With the zeros, kube-proxy leaves the machine's conntrack settings alone.
    start kube-proxy --kubeconfig super-admin.conf --proxy-mode iptables --cluster-cidr $pods \
        --oom-score-adj 0 --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 \
        --conntrack-tcp-timeout-close-wait 0
    start coredns -conf Corefile
}

# There is no provisioner, and a volume is never reused.
create_volumes() {
    kube create --filename storageclass.yaml
    for number in {1..60}; do
        mkdir -p "/var/lib/volumes/$number/lost+found"
        sed "s/NUMBER/$number/" volume.yaml
    done | kube create --filename -
}

isolate_files
create_network
cd /run/cluster
start_control_plane
start_host
create_volumes
retry kube wait --for condition=Ready node/node1
echo "Kubernetes is ready after $SECONDS s"
cd "$OLDPWD"
"${@:3}"
