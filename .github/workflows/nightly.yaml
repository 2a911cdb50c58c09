name: Nightly
on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:
    inputs:
      jobs:
        description: Names from `.ci/nightly --list`, with spaces between them; empty for all
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.100.1
  XDG_CACHE_HOME: /opt/cache

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - id: list
        env:
          JOBS: ${{ inputs.jobs }}
        run: |
          names=${JOBS:-$(.ci/nightly --list)}
          echo "jobs=$(jq -cn --arg names "$names" '[$names | scan("\\S+")]')" >>"$GITHUB_OUTPUT"

  job:
    needs: list
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.list.outputs.jobs) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # One job builds the previous release.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: sudo install -d -o "$USER" "$XDG_CACHE_HOME"
      - name: Make room for the builds, machines and models
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift
      # With this, apt and rustup, each job installs the rest by itself.
      - name: Install micromamba
        run: |
          "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      - name: Install Node.js
        run: |
          micromamba create --yes --quiet --prefix "$RUNNER_TEMP/node" --override-channels --channel conda-forge nodejs=26
          sudo ln -sf "$RUNNER_TEMP"/node/bin/{node,npm,npx} /usr/local/bin/
      - name: Allow user namespaces, as Debian does
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # The jobs start from the cache of the checks. Caches of their own would push that one out.
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: /opt/cache/groundswell-ci
          key: ci-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/run') }}
          restore-keys: ci-${{ env.RUSTUP_TOOLCHAIN }}-
      - env:
          JOB: ${{ matrix.job }}
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/nightly "$JOB"
