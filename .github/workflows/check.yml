# Runs the checks that need no root, side by side. .ci/run also has the tests of packages, containers and the chart.
name: check
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: check
            run: scripts/check
          - name: librdkafka
            # On two lines: before `&&` a failed build would not stop the job, and the cached program would be tested.
            run: |
              . scripts/clients-env
              target/clients/bin/python -m pytest -q tests/clients/test_clients.py
          # A header's links are for readers of the source: rustdoc takes those to private items for mistakes.
          - name: rustdoc
            run: RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" cargo doc --workspace --no-deps
          - name: oldest-rust
            toolchain: 1.90.0
            run: cargo check --locked
    env:
      # A newer clippy has new warnings, which would fail changes that have nothing to do with them.
      RUSTUP_TOOLCHAIN: ${{ matrix.toolchain || '1.95.0' }}
      # A runner builds once, so the files of incremental compilation would only take time and fill its disk.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # Python and Java have the versions of Debian 12, on which .ci/run runs, whatever the runner's defaults become.
      - if: matrix.name == 'check' || matrix.name == 'librdkafka'
        uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      # GitHub sets CI=true. With it, a test that lacks Java or cannot use strace fails instead of being skipped.
      - if: matrix.name == 'check'
        uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 17
      - if: matrix.name == 'check'
        name: Install the programs that the tests run
        run: |
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends curl openssl strace
      # Ubuntu lets a process trace only its descendants. tests/it/disks.rs has strace watch a sibling, or its parent.
      - if: matrix.name == 'check'
        run: sudo sysctl --write kernel.yama.ptrace_scope=0
      - uses: actions/cache@v4
        with:
          # `!` can only take back what another line has listed, so that line lists the folder's entries.
          path: |
            ~/.cargo/registry
            target/debug/*
            !target/debug/incremental
          key: ${{ matrix.name }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock') }}
      - run: ${{ matrix.run }}
