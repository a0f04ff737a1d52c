name: Set up the build tools
description: Installs Rust, Python and Node.js, on macOS or in a Debian 12 Rust container.

inputs:
  test-tools:
    description: Also install nextest, cargo-deny and micromamba.
    default: "false"

runs:
  using: composite
  steps:
    # The package lists stay, because some suites run `apt-get download`.
    - if: runner.os == 'Linux'
      shell: bash
      run: |
        apt-get update
        apt-get install --yes --no-install-recommends iproute2 man-db procps python3-dev python3-pip python3-venv zstd
        git config --system --add safe.directory '*'
    - if: runner.os == 'macOS'
      uses: actions/setup-python@v6
      with:
        python-version: "3.11"
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - shell: bash
      run: rustup toolchain install --no-self-update
    - if: inputs.test-tools == 'true'
      uses: taiki-e/install-action@v2
      with:
        tool: nextest,cargo-deny
    - if: inputs.test-tools == 'true'
      uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
