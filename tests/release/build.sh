#!/usr/bin/env bash
# Builds the release files for this platform.
set -euo pipefail
source "$(dirname "$0")/common.sh"

usage() {
    cat <<END
usage: cargo xtask dist [PART...]

Builds these parts and SHA256SUMS in target/packages. Without arguments, it empties
that directory and builds every part; on macOS, only archive, wheel and npm.

  archive  the binary, with licences, completions, man pages and the systemd unit
  image    the container image (needs Debian 12, but no Docker)
  chart    the Helm chart
  wheel    the Python client
  npm      the TypeScript client

QUORATE_PROFILE  Cargo profile of the server (default: dist)
QUORATE_BIN      a prebuilt server to package instead
END
}

# Sets $server, building it at most once.
build_server() {
    [[ -z $server ]] || return 0
    local profile=${QUORATE_PROFILE:-dist}
    cargo build --locked --package quorate-cli --profile "$profile"
    [[ $profile != dev ]] || profile=debug
    server=${CARGO_TARGET_DIR:-target}/$profile/quorate
}

notices() { python3 helm/image/notices.py "$1" "$(rustc --print host-tuple)"; }

build_archive() {
    build_server
    local name=quorate-$version-$platform
    local tree=$stage/$name owner=(--owner 0 --group 0)
    local share=$tree/share
    mkdir -p "$tree/bin" "$share"/{doc/quorate,man/man1} \
        "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    install -m 755 "$server" "$tree/bin/quorate"
    install -m 644 README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT "$share/doc/quorate"
    notices quorate-cli >"$share/doc/quorate/LICENSE-THIRD-PARTY"
    "$server" completions bash >"$share/bash-completion/completions/quorate"
    "$server" completions zsh >"$share/zsh/site-functions/_quorate"
    "$server" completions fish >"$share/fish/vendor_completions.d/quorate.fish"
    "$server" man --dir "$share/man/man1" >/dev/null
    if [[ $platform == linux-* ]]; then
        mkdir -p "$tree/lib/systemd/system"
        sed 's|/usr/bin/quorate|/usr/local/bin/quorate|' helm/image/quorate.service \
            >"$tree/lib/systemd/system/quorate.service"
    else
        owner=(--uid 0 --gid 0)
    fi
    # Only files are listed, so that unpacking into /usr/local leaves its directories and links as they are.
    (cd "$stage" && find "$name" -type f | LC_ALL=C sort |
        COPYFILE_DISABLE=1 tar -czf "$packages/$name.tar.gz" --numeric-owner "${owner[@]}" -T -)
}

build_image() {
    build_server
    helm/image/oci.py "$server" --output "$packages/quorate-image-$version-$platform.tar"
}

build_chart() {
    local helm
    helm=$(helm/tools.sh)
    "$helm" package helm/quorate --destination "$packages"
}

build_wheel() (
    venv=$root/target/packaging/venv
    [[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --constraint client/python/requirements.txt maturin
    # maturin takes licence files only from the project's directory.
    trap 'rm -f "$root"/client/python/LICENSE-{APACHE,MIT,THIRD-PARTY}' EXIT
    cp LICENSE-APACHE LICENSE-MIT client/python
    notices quorate-python >client/python/LICENSE-THIRD-PARTY
    rm -f "$packages"/*.whl
    cd client/python
    "$venv/bin/maturin" build --out "$packages"
)

build_npm() {
    (cd client/typescript && npm pack --loglevel warn --pack-destination "$stage" >/dev/null)
    tar -xzf "$stage/quorate-client-$version.tgz" -C "$stage"
    notices quorate-typescript >"$stage/package/LICENSE-THIRD-PARTY-$platform"
    node client/typescript/scripts/release.mjs "$stage/package" "$packages"
}

version=$(version)
platform=$(platform)
for part in "$@"; do
    case $part in
    archive | wheel | npm) ;;
    image | chart) [[ $platform == linux-* ]] || fail "the $part is built on Linux only" ;;
    -h | --help) usage && exit ;;
    *) usage >&2 && exit 2 ;;
    esac
done

server=
if [[ -n ${QUORATE_BIN:-} ]]; then
    server=$(command -v "$QUORATE_BIN") || fail "QUORATE_BIN is not a program: $QUORATE_BIN"
    [[ $server == /* ]] || server=$PWD/$server
    [[ "$("$server" --version) " == "quorate $version "* ]] || fail "$server is not quorate $version"
fi

if [[ $# == 0 ]]; then
    rm -rf "$packages"
    set -- archive wheel npm
    [[ $platform != linux-* ]] || set -- chart image "$@"
fi

cd "$root"
umask 022
# maturin sets this if it is unset, and Cargo would then compile the shared dependencies twice.
export MACOSX_DEPLOYMENT_TARGET=${MACOSX_DEPLOYMENT_TARGET:-11.0}
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$packages"
rm -f "$packages/SHA256SUMS"
for part in "$@"; do
    echo "building: $part"
    "build_$part"
done
write_checksums
