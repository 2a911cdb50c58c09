name: Checks
on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  # A newer compiler brings new lints, so it is raised by hand, in all three workflows.
  RUSTUP_TOOLCHAIN: 1.100.1
  # Tests run the programs as other users, who may not enter the runner's home.
  XDG_CACHE_HOME: /opt/cache

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: sudo install -d -o "$USER" "$XDG_CACHE_HOME"
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: /opt/cache/groundswell-ci
          key: ci-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/run') }}
          restore-keys: ci-${{ env.RUSTUP_TOOLCHAIN }}-
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
      - name: Leave out what would not fit into the cache
        run: sudo rm -rf "$XDG_CACHE_HOME"/groundswell-ci/{target,checks}/debug/incremental
      - name: Let the runner read the cache
        run: sudo chown -R "$USER" "$XDG_CACHE_HOME/groundswell-ci"
