# Runs scripts/check and rustdoc, which need no root. .ci/run has the tests with real clients, packages and containers.
name: check
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      # A newer clippy has new warnings, which would fail changes that have nothing to do with them.
      - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      - run: scripts/check
      # A header's links are for readers of the source: rustdoc takes those to private items for mistakes.
      - run: RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" cargo doc --workspace --no-deps
