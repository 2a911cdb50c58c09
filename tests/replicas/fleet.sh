# Five machines in three zones, and `lb`, which takes no replicas. Needs root.

names=(lb web-{1..5})

machine_prepare() { echo 'nameserver 127.0.0.1' >"$1/etc/resolv.conf"; }

# start_zones [DEBIAN PACKAGE]...
start_zones() {
    local token number zones=(c a b)
    machines_start "$@"
    token=$(found_fleet --peer lb)
    ssh lb "sed -i '1i metrics = \"127.0.0.1:9746\"' /etc/groundswell/agent.toml"
    join_machine lb "$token" --labels zone=c
    for number in {1..5}; do join_machine "web-$number" "$token" --labels "zone=${zones[number % 3]}"; done
    admit_all lb
    quietly swell fleet enrol lb --labels reserved=lb
}

# write_web REPLICAS TEXT
write_web() {
    mkdir -p web
    cp "$repository/agent/tests/e2e/deploy/server.py" web/
    printf %s "$2" >web/text
    printf '%s\n' "name = 'web'" "user = 'swell-web'" "run = ['python3', 'server.py']" "live.http = '/'" "replicas = $1" \
        "ports.http = { address = 8080, opened_by = 'proxy', from = 'everyone' }" >web/component.toml
}

# holders COMPONENT: the machines on which a process of it runs.
holders() {
    local name
    for name in "${names[@]}"; do
        [ ! -f "$top/$name/pid" ] || [ -z "$(ssh "$name" systemctl list-units --no-legend --state=running "'swell-$1[-@.]*'")" ] || echo "$name"
    done | xargs
}

# settled COMPONENT COUNT: so many replicas are ready, and there are no others.
settled() {
    [ "$(swell status --json | json "[(one['state'], one['is_silent']) for group in it['node']['placement']['groups']
        if group['component'] == '$1' for one in group['replicas']] == [('ready', False)] * $2")" = True ]
}
