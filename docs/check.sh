#!/usr/bin/env bash
# Builds the manual into target/docs/site, and checks its links and anchors offline. It builds no Rust.
#
#   lint  the manual alone
#   site  with the Python and TypeScript API references
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
config=$root/docs/site
work=$root/target/docs
book=$work/book
mdbook_version=0.5.2
lychee_version=0.23.0

has_version() {
    [[ $("$1" --version 2>/dev/null) == *[\ v]"$2" ]]
}

install_tools() {
    PATH=$work/env/bin:$PATH
    if has_version mdbook $mdbook_version && has_version lychee $lychee_version; then return; fi
    if ! command -v micromamba >/dev/null; then
        echo "install micromamba, or mdbook $mdbook_version and lychee $lychee_version" >&2
        exit 1
    fi
    rm -rf "$work/env"
    MAMBA_REGISTER_ENVS=false micromamba create --yes --quiet --root-prefix "$work/root" --prefix "$work/env" \
        --override-channels --channel conda-forge mdbook=$mdbook_version lychee=$lychee_version
}

stage() {
    rm -rf "$book"
    python3 "$config/stage.py" "$book/src"
    cp "$config/book.toml" "$book"
}

python_reference() {
    if ! cmp -s "$config/requirements.txt" "$work/venv/installed"; then
        python3 -m venv --clear "$work/venv"
        "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile \
            --requirement "$config/requirements.txt"
        cp "$config/requirements.txt" "$work/venv/installed"
    fi
    # pdoc imports the package. The native module's type stub stands in for the module.
    cp -R "$root/client/python/src" "$book/python"
    rm -f "$book"/python/quorate/_native*.so
    mv "$book/python/quorate/_native.pyi" "$book/python/quorate/_native.py"
    # The ignored warning is about keys that a TypedDict inherits; they are listed anyway.
    PYTHONPATH=$book/python "$work/venv/bin/python" -W 'ignore:Cannot determine where' -m pdoc --no-show-source \
        --template-directory "$config" --output-directory "$book/src/api/python" quorate quorate.testing
}

typescript_reference() (
    mkdir -p "$work/npm"
    cd "$work/npm"
    if ! cmp -s "$config/package-lock.json" node_modules/.installed; then
        cp "$config"/package{,-lock}.json .
        npm ci --prefer-offline --no-audit --no-fund --loglevel error
        cp package-lock.json node_modules/.installed
    fi
    # A copy finds its types here, so the client's own tools need not be installed.
    rm -rf src
    cp -R "$root"/client/typescript/{src,tsconfig.json} .
    node_modules/.bin/typedoc src/{index,testing}.ts --name @quorate/client --readme none --disableSources \
        --excludeInternal --excludeExternals --includeHierarchySummary false --logLevel Warn --out "$book/src/api/typescript"
)

# The references exist only in the site, so the page in the repository cannot link to them.
link_references() {
    sed -E 's#.target/docs/site/(api/[a-z]+/index\.html).#[Open the reference](../\1)#' \
        "$root/docs/api.md" >"$book/src/docs/api.md"
}

build() {
    install_tools
    MDBOOK_LOG=warn mdbook build "$book" --dest-dir "$work/site"
    cd "$work/site"
    lychee --offline --include-fragments --no-progress --root-dir "$PWD" '**/*.html'
}

case ${1:-} in
lint)
    stage
    build
    ;;
site)
    stage
    python_reference
    typescript_reference
    link_references
    build
    ;;
*)
    echo "usage: $0 lint | site" >&2
    exit 2
    ;;
esac
