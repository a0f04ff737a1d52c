#!/usr/bin/env bash
# Produces to a new topic, and consumes in a group. The second consumer continues at the committed offset.
set -euo pipefail

brokers=$1

produce() {
    printf '%s\n' "$@" | kcat -b "$brokers" -P -t orders -K : -H origin=shop
}

consume() {
    kcat -b "$brokers" -G billing -X auto.offset.reset=earliest -q -c "$1" -f '%o %k %s %h\n' orders
}

produce a:created b:created a:paid
consume 3
produce b:paid
consume 1
