# .github/workflows/release.yaml: builds, signs and publishes on a tag like v1.2.0. Its variables: docs/automation.md.
name: Release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
# Two releases built at once would get the same sequence number.
concurrency: release

jobs:
  # A job of its own, so that the build and its dependencies never see the keys.
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      # Replace this with whatever puts the component's files in build/.
      - run: make build
      # Artifacts lose permissions and links; a tar file keeps them.
      - run: tar -cf build.tar -C build .
      - uses: actions/upload-artifact@v4
        with: { name: build, path: build.tar }

  publish:
    needs: build
    runs-on: ubuntu-latest
    environment: production
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: build, path: artifact }
      # Values reach the script as variables. In its text, a tag could be read as a command.
      - env:
          COMPONENT: web
          SWELL_URL: ${{ vars.SWELL_URL }}
          SWELL_SHA256: ${{ vars.SWELL_SHA256 }}
          SWELL_AGENT: ${{ vars.SWELL_AGENT }}
          KNOWN_HOSTS: ${{ vars.KNOWN_HOSTS }}
          SSH_KEY: ${{ secrets.SSH_KEY }}
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
        shell: bash
        run: |
          : "${SWELL_URL:?}" "${SWELL_SHA256:?}" "${SWELL_AGENT:?}" "${KNOWN_HOSTS:?}" "${SSH_KEY:?}" "${RELEASE_KEY:?}"
          work=$(mktemp -d)
          eval "$(ssh-agent -s)"
          trap 'rm -rf "$work"; ssh-agent -k >/dev/null' EXIT
          ssh-add - <<<"$SSH_KEY"
          mkdir -p ~/.ssh "$work/tree"
          echo "$KNOWN_HOSTS" >>~/.ssh/known_hosts
          (umask 077 && echo "$RELEASE_KEY" >"$work/release.key")

          curl --fail --silent --show-error --location --retry 5 --output "$work/swell" "$SWELL_URL"
          sha256sum --check <<<"$SWELL_SHA256  $work/swell"
          chmod +x "$work/swell"

          tar -xf artifact/build.tar -C "$work/tree"
          "$work/swell" release build --component "$COMPONENT" --release-version="${GITHUB_REF_NAME#v}" \
            --tree "$work/tree" --plan plan.toml --out "$work/release"
          "$work/swell" release sign "$work/release" --key "$work/release.key"
          "$work/swell" release publish "$work/release"
