# shellcheck shell=bash
# Shared by the release scripts, which also run on macOS with bash 3.2 and BSD tools.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
packages=$root/target/packages
export PIP_DISABLE_PIP_VERSION_CHECK=1

fail() {
    echo "error: $*" >&2
    exit 1
}

version() { sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml"; }

platform() {
    case $(uname -sm) in
    'Linux x86_64') echo linux-amd64 ;;
    'Linux aarch64') echo linux-arm64 ;;
    'Darwin x86_64') echo darwin-amd64 ;;
    'Darwin arm64') echo darwin-arm64 ;;
    *) fail "there are no packages for $(uname -sm)" ;;
    esac
}

# Prints the SHA256SUMS of a directory.
checksums() (
    cd "$1" || exit
    LC_ALL=C
    if command -v sha256sum >/dev/null; then sha256sum quorate-*; else shasum -a 256 quorate-*; fi
)

write_checksums() {
    checksums "$packages" >"$packages/SHA256SUMS"
    du -h "$packages"/*
}

# Unlike `sha256sum --check`, this also rejects a package that is not listed.
verify_checksums() {
    [[ -f $1/SHA256SUMS ]] || fail "$1 has no SHA256SUMS: run \`cargo xtask dist\` first"
    checksums "$1" | diff "$1/SHA256SUMS" - || fail "the files in $1 do not match SHA256SUMS"
}
