name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # Debian 12 with the workspace's rust-version.
      image: rust:1.100-bookworm
      # The cluster tests need network namespaces and loop devices.
      options: --privileged --init --volume /dev:/dev
    env:
      MAILROOK_CACHE: /var/cache/mailrook
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/cache@v5
        with:
          path: |
            /var/cache/mailrook
            /usr/local/cargo/registry
          key: ci-${{ hashFiles('Cargo.lock', 'web/client/package-lock.json') }}
          restore-keys: ci-
      - name: Prepare
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - name: Check and test
        run: .ci/run

  rustdoc:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: rust:1.100-bookworm
    env:
      CARGO_INCREMENTAL: 0
      # As in `./mailrook-dev check --docs`.
      RUSTDOCFLAGS: -D warnings -A rustdoc::private_intra_doc_links
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ./mailrook-dev setup
      - run: cargo doc --locked --workspace --no-deps --document-private-items --keep-going
