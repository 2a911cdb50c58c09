# .gitlab-ci.yml: builds, signs and publishes on a tag like v1.2.0. Its variables: docs/automation.md.
default:
  image: debian:stable

.on-tag:
  rules:
    - if: $CI_COMMIT_TAG =~ /^v[0-9][0-9A-Za-z.+-]*$/

# A job of its own, so that the build and its dependencies never see the keys.
build:
  extends: .on-tag
  stage: build
  script:
    # Replace these with whatever puts the component's files in build/.
    - apt-get update && apt-get install --yes make
    - make build
  artifacts:
    paths: [build/]

publish:
  extends: .on-tag
  stage: deploy
  environment: production
  # Two releases built at once would get the same sequence number.
  resource_group: release
  variables:
    COMPONENT: web
  before_script:
    - apt-get update && apt-get install --yes --no-install-recommends ca-certificates curl openssh-client
  script:
    # KNOWN_HOSTS, SSH_KEY and RELEASE_KEY are variables of the type File.
    - |
      set -e
      : "${SWELL_URL:?}" "${SWELL_SHA256:?}" "${SWELL_AGENT:?}" "${KNOWN_HOSTS:?}" "${SSH_KEY:?}" "${RELEASE_KEY:?}"
      work=$(mktemp -d)
      eval "$(ssh-agent -s)"
      trap 'rm -rf "$work"; ssh-agent -k >/dev/null' EXIT
      { cat "$SSH_KEY"; echo; } | ssh-add -
      mkdir -p ~/.ssh
      { cat "$KNOWN_HOSTS"; echo; } >>~/.ssh/known_hosts
      install -m 600 "$RELEASE_KEY" "$work/release.key"

      curl --fail --silent --show-error --location --retry 5 --output "$work/swell" "$SWELL_URL"
      echo "$SWELL_SHA256  $work/swell" | sha256sum --check
      chmod +x "$work/swell"

      "$work/swell" release build --component "$COMPONENT" --release-version="${CI_COMMIT_TAG#v}" \
        --tree build --plan plan.toml --out "$work/release"
      "$work/swell" release sign "$work/release" --key "$work/release.key"
      "$work/swell" release publish "$work/release"
