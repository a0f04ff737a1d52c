#!/usr/bin/env bash
# Runs ShellCheck. If it is not installed, conda-forge's build goes into target/.
set -euo pipefail

work=$(cd "$(dirname "$0")/.." && pwd)/target/shellcheck
PATH=$PATH:$work/env/bin
if ! command -v shellcheck >/dev/null; then
    MAMBA_REGISTER_ENVS=false micromamba create --yes --quiet --root-prefix "$work/root" --prefix "$work/env" \
        --override-channels --channel conda-forge shellcheck=0.9.0
fi
exec shellcheck "$@"
