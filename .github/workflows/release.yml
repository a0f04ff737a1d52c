name: Release

on:
  push:
    tags: ["v[0-9]*"]
  # A manual run builds and tests everything, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      fail-fast: false
      matrix:
        # Linux builds run on Debian 12, whose glibc the image contains.
        include:
          - { runner: ubuntu-24.04, container: "rust:1.100.1-bookworm", parts: chart image archive wheel npm }
          - { runner: ubuntu-24.04-arm, container: "rust:1.100.1-bookworm", parts: image archive wheel npm }
          - { runner: macos-15, parts: archive wheel npm }
          - { runner: macos-15-intel, parts: archive wheel npm }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        if: github.event_name == 'push'
        run: |
          source tests/release/common.sh
          [[ $GITHUB_REF_NAME == "v$(version)" ]] || fail "the tag must be v$(version)"
      - uses: ./.github/actions/setup
      - run: cargo xtask dist ${{ matrix.parts }}
      - uses: actions/upload-artifact@v4
        with:
          name: build-${{ matrix.runner }}
          path: target/packages

  merge:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          pattern: build-*
          path: target/builds
      - run: tests/release/merge.sh target/builds/*
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages

  smoke:
    needs: merge
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: target/packages
      - run: tests/release/check.sh test
      - name: Run the image
        if: runner.os == 'Linux'
        run: |
          source tests/release/common.sh
          docker load --input "target/packages/quorate-image-$(version)-$(platform).tar"
          docker run --detach --read-only --publish 127.0.0.1:7402:7402 "quorate:$(version)" \
            dev --listen 0.0.0.0 --insecure
          curl --fail --retry 30 --retry-delay 1 --retry-all-errors http://localhost:7402/readyz
          tests/release/quickstart.sh localhost:7402

  publish:
    if: github.event_name == 'push'
    needs: [ci, smoke]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: SHA256SUMS
      - env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          sources=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME
          gh release create "$GITHUB_REF_NAME" quorate-* SHA256SUMS --verify-tag \
            --notes "See the [changelog]($sources/CHANGELOG.md) and [how to install]($sources/docs/installation.md)."

  image:
    # IMAGE_REPOSITORY is REGISTRY/OWNER/NAME. GitHub's own registry needs neither of the secrets below.
    if: vars.IMAGE_REPOSITORY != ''
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      attestations: write
      contents: read
      id-token: write
      packages: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
      - name: Push the multi-architecture image
        id: push
        env:
          REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN || github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          image=$REPOSITORY:$version
          docker login "${REPOSITORY%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          for arch in amd64 arm64; do
            skopeo copy --preserve-digests "oci-archive:quorate-image-$version-linux-$arch.tar" "docker://$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          digest=$(skopeo inspect --format '{{.Digest}}' "docker://$image")
          echo "digest=$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ vars.IMAGE_REPOSITORY }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true
