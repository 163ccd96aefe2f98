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
            run: . scripts/clients-env && target/clients/bin/python -m pytest -q tests/clients/test_clients.py
          # A header's links are for readers of the source: rustdoc takes those to private items for mistakes.
          - name: rustdoc
            run: RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" cargo doc --workspace --no-deps
          - name: oldest-rust
            toolchain: 1.90.0
            run: cargo check --locked
    env:
      # A newer clippy has new warnings, which would fail changes that have nothing to do with them.
      RUSTUP_TOOLCHAIN: ${{ matrix.toolchain || '1.95.0' }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target/debug
          key: ${{ matrix.name }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock') }}
      - run: ${{ matrix.run }}
