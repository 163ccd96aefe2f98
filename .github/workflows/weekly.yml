# The checks whose results change without a commit: advisories on our libraries, fuzzing, and new seeds of the simulator.
# And the tests that take too long for each change.
name: weekly
on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.95.0
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      # The newest cargo-audit may need a newer compiler than ours.
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked cargo-audit
      # A vulnerability fails the job. A library without a maintainer is only listed: sled brings two.
      - run: cargo audit
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/cache@v4
        with:
          path: target/fuzz
          key: fuzz-${{ github.run_id }}
          restore-keys: fuzz-
      - run: scripts/fuzz 60 parsers
      - run: scripts/fuzz 44
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: findings
          path: tests/fuzz/findings
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        kind: ["", --undo, --tables, --mirrors, --hub]
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo run --profile sim -- sim ${{ matrix.kind }} --seed $((GITHUB_RUN_NUMBER * 100000)) --seeds 300
  long:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        group: [lives, upgrades, clients, kafka, storage, clusters, kubernetes, access, links, lake, measures, platforms]
    container:
      # The tests need Debian 12, and root for namespaces, mounts and firewalls.
      image: rust:1.95.0-bookworm
      options: --privileged --init
      volumes:
        - /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrades build the last release.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-venv
      - run: scripts/test-long '^${{ matrix.group }} '
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: long-${{ matrix.group }}
          path: target/long
