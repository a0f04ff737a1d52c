#!/usr/bin/env bash
# Runs ShellCheck with the given arguments or, without any, on the repository's shell scripts.
# If it is not installed, conda-forge's build goes into target/.
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
work=$root/target/shellcheck
# These predate the check. They are listed so that it also works in a shallow clone.
exempt=(.ci/run bench/{alone,churn,compare,curves,pair,pgo,servers}.sh helm/{image/test,tools}.sh tests/crashes.sh)

install_shellcheck() (
    package=shellcheck=0.9.0
    mkdir -p "$work"
    exec 9>"$work/lock" # checks may run at the same time
    flock 9
    if [[ -f $work/env/installed && $(<"$work/env/installed") == "$package" ]]; then return; fi
    rm -rf "$work/env"
    MAMBA_REGISTER_ENVS=false micromamba create --yes --quiet --root-prefix "$work/root" --prefix "$work/env" \
        --override-channels --channel conda-forge "$package"
    echo "$package" >"$work/env/installed"
)

# Finds scripts by extension or shebang, including those not yet committed.
scripts() {
    local shebang='^#!.*[/ ](ba|da)?sh( |$)'
    git ls-files -z --cached --others --exclude-standard -- "${exempt[@]/#/:!}" | while IFS= read -rd '' file; do
        [[ -f $file ]] || continue
        read -rn 100 line <"$file" || true # the file may be empty
        if [[ $file == *.sh || $line =~ $shebang ]]; then printf '%s\0' "$file"; fi
    done
}

if ! command -v shellcheck >/dev/null; then
    install_shellcheck
    PATH=$work/env/bin:$PATH
fi
if (($#)); then exec shellcheck "$@"; fi
cd "$root"
scripts | xargs -0 shellcheck -x -P SCRIPTDIR --
