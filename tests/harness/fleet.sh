# What an operator does: founding a fleet in ./fleet, admitting machines, and releasing to them.

# found_fleet [OPTION OF swell fleet init]...: prints a token.
found_fleet() { swell fleet init --name shop --json "$@" </dev/null | json 'it["token"]'; }

# new_token [OPTION OF swell fleet token]...
new_token() { swell fleet token --json "$@" </dev/null | json 'it["token"]'; }

# join_machine MACHINE TOKEN [OPTION OF swell join]...
join_machine() { quietly ssh "$1" swell join "${@:2}"; }

# admit_all MACHINE: asks the agent there.
admit_all() { quietly swell fleet admit --all --agent "ssh://$1"; }

# has_members COUNT
has_members() { [ "$(swell fleet show --json | json 'len(it["nodes"])')" = "$1" ]; }

# admitted COUNT: admits whoever waits, and succeeds if the fleet then has so many members.
admitted() {
    swell fleet admit --all
    has_members "$1"
}

# write_plan TRIAL_SECONDS [LINE]...: a plan.toml with one wave.
write_plan() { printf '%s\n' 'ladder = [{ permille = 1000 }]' 'bake_s = 0' "trial_s = $1" "${@:2}" >plan.toml; }

# deploy ARGUMENT OF swell deploy...: follows plan.toml.
deploy() { swell deploy --yes --plan plan.toml "$@"; }

# build_release COMPONENT VERSION OPTION OF swell release build...: signs it too, as COMPONENT-VERSION.release.
build_release() {
    quietly swell release build --component "$1" --release-version "$2" --out "$1-$2.release" "${@:3}"
    quietly swell release sign "$1-$2.release" --key fleet/keys/release.key
}

# publish COMPONENT VERSION OPTION OF swell release build...
publish() {
    build_release "$@"
    quietly swell release publish "$1-$2.release"
}

# write_service VERSION PORT [LINE OF ITS DEFINITION]: the demo's service, in ./build.
write_service() {
    mkdir -p build
    echo "version = '$1'" >build/service.toml
    printf '%s\n' "run = ['/usr/bin/swell', 'demo-service', '.']" "ports.http = { address = $2, from = 'everyone' }" \
        "ready.notify = true" "${3:-}" >build/component.toml
}

# release COMPONENT VERSION PORT [LINE OF ITS DEFINITION]: publishes that service, by plan.toml.
release() {
    write_service "${@:2}"
    publish "$1" "$2" --tree build --plan plan.toml --socket "${SWELL_SOCKET:-/var/lib/groundswell/agent.sock}"
}

# confirmed COMPONENT VERSION
confirmed() {
    swell status --json | json '[(one["component"], (one["installed"]["anchor"] or {}).get("version"))
        for one in it["node"]["components"]]' | grep -F "('$1', '$2')"
}
