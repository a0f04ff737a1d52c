name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v5
      - uses: Swatinem/rust-cache@v2
      - uses: taiki-e/install-action@nextest
      - run: cargo xtask check

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100.1-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
        with:
          test-tools: true
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run
        env:
          # Build in place, where rust-cache restores the dependencies.
          QUORATE_CI_CACHE: "off"

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      QUORATE_PROFILE: dev
      CARGO_PROFILE_BINDING_OPT_LEVEL: "0"
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask dist
      - run: tests/release/check.sh test

  advisories:
    # A new advisory must stop a release, but not an unrelated change.
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: taiki-e/install-action@cargo-deny
      - run: cargo deny --workspace --locked check advisories
      - run: npm audit --omit dev
        working-directory: node/console

  full:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The suites download Debian 12 packages, mount file systems and create network namespaces.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --shm-size 2g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      - name: Free disk space
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          test-tools: true
      # Debian withdraws superseded packages, so the committed pins expire between releases.
      - run: helm/image/oci.py --pin
      # tests/kubernetes needs cgroup v1, which this runner lacks. The next job installs the chart.
      - run: cargo xtask full --skip kubernetes

  containers:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      COMPOSE_FILE: helm/image/compose.yaml
      QUORATE_IMAGE: quorate:ci
      QUORATE_COMMIT: ${{ github.sha }}
    steps:
      - uses: actions/checkout@v5
      - name: Build the Dockerfile and run it with Compose
        run: |
          docker compose build
          docker run --rm quorate:ci --version | grep "commit ${GITHUB_SHA:0:9}"
          docker compose up --detach --wait
          tests/release/quickstart.sh localhost:7402
          docker compose stop
      - uses: helm/kind-action@v1
        with:
          cluster_name: kind
      - name: Install the chart, and keep a message through a rolling restart
        run: |
          helm=$(helm/tools.sh)
          kind load docker-image quorate:ci
          "$helm" install quorate helm/quorate --wait --timeout 10m --set image.tag=ci
          "$helm" test quorate
          kubectl exec quorate-0 -- quorate queue create orders
          kubectl exec quorate-0 -- quorate publish orders kept
          kubectl rollout restart statefulset/quorate
          kubectl rollout status statefulset/quorate --timeout 10m
          timeout 60 kubectl exec quorate-1 -- quorate receive orders --count 1 | grep kept
      - name: Show the logs
        if: failure()
        run: |
          docker compose logs
          kubectl describe pods
          kubectl logs --selector app.kubernetes.io/instance=quorate --prefix --tail 200
