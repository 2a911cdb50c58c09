# Shared by the tests of what is in deploy/.
# shellcheck shell=bash

step() { printf '== %s (%ss)\n' "$1" "$SECONDS"; }
fail() { printf 'error: %s\n' "$1" >&2; exit 1; }
skip() { echo "SKIPPED: $1"; exit 77; }
need() { for tool; do command -v "$tool" >/dev/null || skip "$tool is missing: see deploy/README.md"; done; }

# These leave the command's output in $said.
quietly() { said=$("$@" 2>&1 </dev/null) || fail "$* failed: $said"; }
# says TEXT COMMAND...
says() { quietly "${@:2}"; [[ $said == *"$1"* ]] || fail "${*:2} did not say '$1': $said"; }
# refuses TEXT COMMAND...
refuses() {
    if said=$("${@:2}" 2>&1 </dev/null); then fail "${*:2} succeeded: $said"; fi
    [[ $said == *"$1"* ]] || fail "${*:2} did not say '$1': $said"
}
eventually() {
    local deadline=$((SECONDS + 120))
    until said=$("$@" 2>&1 </dev/null); do
        [ $SECONDS -lt $deadline ] || fail "waited in vain for $*: $said"
        sleep 0.3
    done
}

# add_packages ROOT [DEBIAN PACKAGE]...: installs them into a machine that has not booted yet.
add_packages() {
    local root=$1
    if [ $# -gt 1 ]; then
        cp /etc/hosts /etc/resolv.conf "$root/etc/"
        quietly chroot "$root" apt-get update
        # Nothing may start while it shares this machine's network.
        printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
        quietly chroot "$root" apt-get install --yes --no-install-recommends "${@:2}"
        rm "$root/usr/sbin/policy-rc.d"
    fi
    # apt would read these at every call.
    rm -f "$root"/var/lib/apt/lists/*_*
}

# json EXPRESSION: evaluates Python, with the standard input as `it`.
json() { python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }

# found_fleet: makes ./fleet, and prints a token.
found_fleet() { swell fleet init --name shop --json </dev/null | json 'it["token"]'; }

# admitted COUNT: admits whoever waits, and succeeds if the fleet then has so many members.
admitted() {
    swell fleet admit --all
    [ "$(swell fleet show --json | json 'len(it["nodes"])')" = "$1" ]
}

# write_plan TRIAL-SECONDS
write_plan() { printf 'ladder = [{ permille = 1000 }]\nbake_s = 0\ntrial_s = %s\n' "$1" >plan.toml; }

# write_service VERSION PORT [LINE OF ITS DEFINITION]: into ./build.
write_service() {
    mkdir -p build
    echo "version = '$1'" >build/service.toml
    printf '%s\n' "run = ['/usr/bin/swell', 'demo-service', '.']" "ports.http = $2" "ready.notify = true" "${3:-}" \
        >build/component.toml
}

# release COMPONENT VERSION PORT [LINE OF ITS DEFINITION]
release() {
    write_service "${@:2}"
    quietly swell release build --component "$1" --release-version "$2" --tree build --plan plan.toml --out "$1-$2" \
        --socket "${SWELL_SOCKET:-/var/lib/groundswell/agent.sock}"
    quietly swell release sign "$1-$2" --key fleet/keys/release.key
    quietly swell release publish "$1-$2"
}

# serves HOST:PORT VERSION
serves() { [[ $(curl --noproxy '*' --fail --silent --show-error --max-time 20 "http://$1/") == *"$2"* ]]; }

# confirmed COMPONENT VERSION
confirmed() {
    swell status --json | json '[(one["component"], (one["installed"]["anchor"] or {}).get("version"))
        for one in it["node"]["components"]]' | grep -F "('$1', '$2')"
}
