#!/usr/bin/env bash
# Checks the release files, and the scripts and workflows that build them.
set -euo pipefail
source "$(dirname "$0")/common.sh"

usage() {
    cat >&2 <<END
usage: tests/release/check.sh lint | test

  lint  ShellCheck, actionlint, and the versions and Cargo features that the packages share
  test  verify target/packages, then run the quick starts with its archive, wheel and npm
        tarball, outside the checkout and without Rust
END
    exit 2
}

# Lists the dependencies of quorate-binding, with the features that they have in a build of package $1.
shared_features() {
    local tree=(cargo tree --quiet --locked --edges no-dev --prefix none --format '{p}|{f}' --package)
    "${tree[@]}" "$1" | sed 's/ (\*)$//' | sort -u |
        awk -F '|' 'NR == FNR { shared[$1]; next } $1 in shared' <("${tree[@]}" quorate-binding) -
}

lint() {
    cd "$root"
    tests/shellcheck.sh --external-sources --source-path SCRIPTDIR tests/release/*.sh
    local work=$root/target/actionlint python typescript
    PATH=$PATH:$work/env/bin
    if ! command -v actionlint >/dev/null; then
        MAMBA_REGISTER_ENVS=false micromamba create --yes --quiet --root-prefix "$work/root" \
            --prefix "$work/env" --override-channels --channel conda-forge actionlint=1.7.12
    fi
    actionlint -shellcheck tests/shellcheck.sh .github/workflows/*.yml

    grep -qF "\"version\": \"$version\"" client/typescript/package.json || fail "package.json is not at $version"
    grep -qxF "version: $version" helm/quorate/Chart.yaml || fail "Chart.yaml is not at $version"
    grep -qF "quorate:$version}" helm/image/compose.yaml || fail "compose.yaml is not at $version"
    python=$(shared_features quorate-python)
    typescript=$(shared_features quorate-typescript)
    diff <(echo "$python") <(echo "$typescript") ||
        fail "the Python (<) and TypeScript (>) modules need the same features to share one build"
}

# Rust may be in /usr/bin, so the new PATH has only links to the programs that the checks need.
isolate() {
    local name
    mkdir bin
    for name in awk bash cat curl dirname grep gzip mkdir npm rm sed sh sleep tar uname; do
        ln -s "$(command -v "$name")" "bin/$name" || fail "$name is not installed"
    done
    # The shims of version managers do not work without their PATH.
    ln -s "$(node -p process.execPath)" bin/node
    python3 -m venv venv
    for name in "${!QUORATE_@}"; do unset "$name"; done
    unset PYTHONPATH NODE_PATH
    PATH=$PWD/bin
}

stop_cluster() {
    local pid=$cluster
    cluster=
    if [[ -n $pid ]]; then kill "$pid" && wait "$pid"; fi
}

# Sets QUORATE_ENDPOINT and $http.
start_cluster() {
    local deadline=$((SECONDS + 120))
    : >dev.log
    quorate dev --ephemeral --port-base 0 >>dev.log 2>&1 &
    cluster=$!
    http=
    until [[ -n $http ]]; do
        if ! kill -0 "$cluster" || ((SECONDS > deadline)); then fail "quorate dev did not start: $(<dev.log)"; fi
        sleep 0.2
        http=$(sed -n 's/^  health and metrics at \([^,]*\).*/\1/p' dev.log)
    done
    QUORATE_ENDPOINT=$(sed -n 's/^ready //p' dev.log)
    export QUORATE_ENDPOINT
}

# Prints the first code block in language $1 of the page docs/$2.
first_example() {
    awk -v fence="\`\`\`$1" 'inside && /^```/ { exit } inside; $0 == fence { inside = 1 }' "$root/docs/$2"
}

expect_output() {
    local output
    output=$("${@:2}")
    [[ $output == "$1" ]] || fail "\`${*:2}\` printed '$output' instead of '$1'"
}

expect_files() {
    local file
    for file in "$@"; do [[ -f $file ]] || fail "the package lacks $file"; done
}

check_archive() {
    expect_files share/doc/quorate/{README.md,LICENSE-{APACHE,MIT,THIRD-PARTY}} share/man/man1/quorate.1 \
        share/{bash-completion/completions/quorate,zsh/site-functions/_quorate,fish/*/quorate.fish}
    [[ $platform != linux-* ]] || expect_files lib/systemd/system/quorate.service
    "$root/tests/release/quickstart.sh" "$http"
    quorate queue create purchases --order total
    quorate publish purchases book
    expect_output $'1\t\tbook' quorate receive purchases --count 1
}

check_wheel() {
    # pip selects this platform's wheel. Only its dependencies come from the index.
    venv/bin/pip download --quiet --no-index --no-deps --find-links "$packages" "quorate==$version"
    venv/bin/pip install --quiet --only-binary :all: --constraint "$root/client/python/requirements.txt" ./*.whl
    expect_files venv/lib/*/site-packages/{quorate/py.typed,quorate-*/licenses/LICENSE-{APACHE,MIT,THIRD-PARTY}}
    first_example python python.md >app.py
    expect_output hello venv/bin/python app.py
}

check_npm() {
    local typescript
    typescript=$(node -p 'require(process.argv[1]).devDependencies.typescript' "$root/client/typescript/package.json")
    npm install --prefix . --loglevel error --prefer-offline --no-audit --no-fund \
        "$packages/quorate-client-$version.tgz" "typescript@$typescript"
    expect_files node_modules/@quorate/client/LICENSE-{APACHE,MIT,"THIRD-PARTY-$platform"}
    first_example ts typescript.md >app.mts
    node_modules/.bin/tsc --strict --target es2022 --module node16 app.mts
    expect_output '1n book' node app.mjs
}

smoke_test() {
    verify_checksums "$packages"
    platform=$(platform)
    outside=$(mktemp -d)
    cluster=
    trap 'stop_cluster || true; rm -rf "$outside"' EXIT
    cd "$outside"
    isolate
    tar -xzf "$packages/quorate-$version-$platform.tar.gz" --strip-components 1
    quorate --version
    for part in archive wheel npm; do
        start_cluster
        "check_$part"
        stop_cluster || fail "quorate dev did not stop cleanly: $(<dev.log)"
        echo "ok: $part"
    done
}

version=$(version)
case "${*:-}" in
lint) lint ;;
test) smoke_test ;;
*) usage ;;
esac
