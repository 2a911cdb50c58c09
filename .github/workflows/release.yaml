# Turns a tag like v1.2.0 into a release. What the repository needs for it: deploy/README.md.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.100.1
  TAG: ${{ github.ref_name }}

jobs:
  checks:
    uses: ./.github/workflows/checks.yaml

  # It uses no cache, so that nothing from another run gets into a release.
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install the GNU tools that the scripts use
        if: runner.os == 'macOS'
        run: |
          brew install bash coreutils findutils
          brew --prefix coreutils findutils | sed 's|$|/libexec/gnubin|' >>"$GITHUB_PATH"
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked --debug cargo-deny@0.22.3 cargo-cyclonedx@0.5.10
      - run: deploy/build-release --tag "$TAG" dist
        env:
          BUILDER_ID: ${{ github.server_url }}/${{ github.workflow_ref }}
          PACKAGER: ${{ vars.PACKAGER }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.runner }}
          path: dist
          if-no-files-found: error
          retention-days: 7

  # Only this job has the key and may write, and it runs no code of any crate.
  publish:
    needs: [checks, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: builds
      - run: deploy/gather-release --address "$ADDRESS" release builds/*
        env:
          ADDRESS: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        # For a private repository, GitHub stores attestations only on Enterprise Cloud.
        if: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
        with:
          subject-checksums: release/SHA256SUMS
      - name: Push the image
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          skopeo copy --all --preserve-digests oci-archive:release/groundswell-image.tar \
            "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${TAG#v}"
      - name: Publish the files
        env:
          GH_TOKEN: ${{ github.token }}
          IS_PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          gh release create "$TAG" release/* --verify-tag --prerelease="$IS_PRERELEASE" \
            --notes "[What changed, and how to upgrade]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$TAG/CHANGELOG.md)"
