#!/usr/bin/env bash
# Runs the README's curl lines against the new cluster whose HTTP API is at HOST:PORT.
set -euo pipefail
source "$(dirname "$0")/common.sh"

address=${1:?usage: quickstart.sh HOST:PORT}
curl() { command curl --fail-with-body --silent --show-error --max-time 30 --noproxy '*' "$@"; }
expect() { [[ $1 == *"$2"* ]] || fail "expected $2 in: $1"; }

replies=()
while read -r line; do
    reply=$(eval "${line/localhost:7402/$address}") || fail "$line: $reply"
    replies+=("$reply")
done < <(grep '^curl http://localhost:7402/' "$root/README.md")
[[ ${#replies[@]} == 4 ]] || fail "expected four curl lines in the README"
expect "${replies[2]}" 'one book'
expect "${replies[3]}" '"settled":true'
expect "$(curl --location --compressed "http://$address/")" '<title>Quorate'
