#!/usr/bin/env bash
# Puts RabbitMQ and the third-party clients and suites of the full tier in target/amqp.
# With the argument `rabbitmq`, it stops after RabbitMQ.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)
work=$root/target/amqp
# Debian 12 withdraws superseded revisions, so only upstream versions are pinned.
debian=(golang-1.19-{go,src}'=1.19.8*' 'golang-github-rabbitmq-amqp091-go-dev=1.5.0*'
    'golang-uber-goleak-dev=1.2.0*' 'librabbitmq-client-java=5.0.0*' 'libslf4j-java=1.7.32*'
    'php-amqplib=3.5.3*' 'php-phpseclib3=3.0.19*' 'php-constant-time=2.6.3*' 'php-random-compat=2.0.21*')
export PIP_DISABLE_PIP_VERSION_CHECK=1

# cached NAME COMMAND...: runs the command in an empty directory NAME, unless it has with the same pins.
cached() (
    key=$(echo "$*" && python3 --version && cksum "$here"/*.txt)
    if [[ -f $work/$1/key && $(<"$work/$1/key") == "$key" ]]; then return; fi
    echo "preparing $1" >&2
    rm -rf "${work:?}/$1"
    mkdir "$work/$1"
    cd "$work/$1"
    "${@:2}"
    echo "$key" >key
)

venv() {
    python3 -m venv .
    bin/pip install --quiet --no-compile "$@"
}

sources() {
    ../suites/bin/pip download --quiet --no-deps --no-binary amqp,kombu,celery,aio-pika -r "$here/sources.txt"
    for archive in *.tar.gz; do
        mkdir "${archive%-*}"
        tar --extract --file "$archive" --no-same-owner --strip-components 1 --directory "${archive%-*}"
    done
}

debian_packages() {
    apt-get download -qq "$@"
    for package in ./*.deb; do dpkg-deb --extract "$package" .; done
}

conda_packages() {
    CONDA_PKGS_DIRS=$PWD/packages MAMBA_REGISTER_ENVS=false micromamba create --yes --quiet \
        --root-prefix "$PWD/root" --prefix "$PWD/env" --override-channels --channel conda-forge "$@"
}

mkdir -p "$work"
exec 9>"$work/lock" # checks may run at the same time
flock 9
cached rabbitmq conda_packages rabbitmq-server=4.2.5
if [[ ${1:-} == rabbitmq ]]; then exit; fi
cached mosquitto conda_packages mosquitto=2.0.20
cached suites venv --requirement "$here/requirements.txt"
cached sources sources
cached debian debian_packages "${debian[@]}"
cached conda conda_packages php=8.5.9 redis-server=8.8.0
cached npm npm install --silent --no-audit --ignore-scripts --prefix . amqplib@2.4.6 mqtt@5.18.1 @stomp/stompjs@7.5.0
