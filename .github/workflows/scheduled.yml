# Checks that can fail without a commit, or take too long for each one.
name: Scheduled

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.100"
          command: check advisories
      - run: npm audit --omit=dev
        if: ${{ !cancelled() }}
        working-directory: web/client

  plain-cargo:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup default 1.100
      - run: cargo build --locked
      - name: A second build compiles nothing
        run: |
          cargo build --locked --message-format=json >"$RUNNER_TEMP/build.json"
          if grep '"fresh":false' "$RUNNER_TEMP/build.json"; then exit 1; fi
      - run: cargo test --locked --workspace --no-fail-fast

  long:
    strategy:
      fail-fast: false
      matrix:
        # A test keeps this list equal to the table in tests/long_parts.py.
        part: [upgrade, faults, sogo, sites, black-box, program, webmail, simulation, failover, crates]
    runs-on: ubuntu-24.04
    # The limit of a hosted runner.
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # The cluster tests need network namespaces and loop devices.
      options: --privileged --init --volume /dev:/dev
    env:
      MAILROOK_CACHE: /var/cache/mailrook
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests build two releases from their commits.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: ./mailrook-dev test --long=${{ matrix.part }}
