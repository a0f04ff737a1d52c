#!/usr/bin/env bash
# prepare.sh [--without-old]: puts the programs and images of the test in target/kubernetes.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/kubernetes
released=8c615c6
old=$root/target/tmp/released-$released
conda=(kubernetes-{server,node,client}"=1.34.3" kubernetes-helm=4.2.0 etcd=3.4.16 coredns=1.8.4 rclone=1.73.3)
# Debian 12 withdraws superseded revisions, so only upstream versions are pinned.
debian=('containerd=1.6.20*' 'runc=1.1.5*' 'containernetworking-plugins=1.1.1*' 'busybox-static=1:1.35.0*'
    {iptables,libxtables12}'=1.8.9*' 'libnftnl11=1.2.4*')
kcat=('kcat=1.7.1*' 'librdkafka1=2.0.2*' libyajl2 liblz4-1 libsasl2-2 libssl3 libzstd1 zlib1g)

# cached NAME KEY COMMAND...: runs the command in an empty directory NAME, unless it succeeded with this key.
cached() (
    if [[ -f $work/$1/key && $(<"$work/$1/key") == "$2" ]]; then return; fi
    echo "preparing $1" >&2
    rm -rf "${work:?}/$1"
    mkdir "$work/$1"
    cd "$work/$1"
    "${@:3}"
    echo "$2" >key
)

# micromamba lists every environment in the home directory.
conda_packages() {
    if [[ -f ~/.condarc ]]; then cp ~/.condarc .; fi
    HOME=$PWD micromamba create --yes --quiet \
        --root-prefix "$PWD/root" --prefix "$PWD/env" --override-channels --channel conda-forge "${conda[@]}"
}

unpack() {
    apt-get download -qq "$@"
    for package in ./*.deb; do dpkg-deb --extract "$package" .; done
}

# Installing them would start containerd as a system service.
debian_packages() {
    unpack "${debian[@]}"
    for name in ip{,6}tables{,-save,-restore}; do ln -s xtables-nft-multi "usr/sbin/$name"; done
}

# Kept apart, so that the cluster's programs do not load these libraries.
kcat_packages() {
    unpack "${kcat[@]}"
    mkdir libs
    cp --dereference {.,usr}/lib/*/*.so.? libs
}

old_image() {
    local program
    program=$("$root/tests/build_released.sh" $released)
    cp -r "$old/helm/quorate" chart
    "$old/helm/image/oci.py" "$program" --revision $released --output image.tar \
        --tag registry.example/quorate:old --cache "$root/target/image/packages"
}

new_image() {
    cp "$QUORATE_BIN" quorate
    "$root/helm/image/oci.py" quorate --output image.tar --tag registry.example/quorate
}

tools_image() {
    PYTHONPATH=$root/helm/image python3 -B "$here/tools_image.py" \
        "$work/debian/bin/busybox" "$work/conda/env/bin/rclone" "$work/kcat/usr/bin/kcat" "$work"/kcat/libs/*
}

mkdir -p "$work"
exec 9>"$work/lock" # checks may run at the same time
flock 9
cached conda "${conda[*]}" conda_packages
cached debian "${debian[*]}" debian_packages
cached kcat "${kcat[*]}" kcat_packages
cached tools "${conda[*]} ${debian[*]} ${kcat[*]} $(cksum <"$here/tools_image.py")" tools_image
if [[ ${1:-} != --without-old ]]; then cached old $released old_image; fi
cached new "$(cat "$QUORATE_BIN" "$root"/helm/image/{*.py,*.json,Dockerfile} | sha256sum)" new_image
