# Runs .ci/run on GitHub, in a bare Debian 12. A manual run can name a shard of the release check instead.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
    inputs:
      shard:
        description: A shard that `tests/run --release --list` prints; leave it empty for the usual job
        type: string

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ inputs.shard }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests start containers, and need the host's cgroups and loop devices, and a file system other than overlayfs.
      options: --privileged --init --cgroupns=host
      volumes:
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
        - /tmp
        - /var/tmp
    steps:
      - name: Install git
        run: |
          apt-get -q update
          apt-get -q -y install --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests build earlier releases
          persist-credentials: false
      - name: Set up micromamba, which installs the programs that Debian lacks
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install GCC, CMake and Node.js
        run: tests/lib/toolchain >>"$GITHUB_PATH"
      - name: Run the CI job
        if: ${{ !inputs.shard }}
        env:
          COVEY_CI_RUN: ${{ github.run_number }} # selects the share of the long scenarios
        run: .ci/run
      - name: Run a shard
        if: ${{ inputs.shard }}
        env:
          SHARD: ${{ inputs.shard }}
        run: tests/run --release "$SHARD"
